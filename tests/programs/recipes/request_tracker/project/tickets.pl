# Works on tickets as a user who sees only her own. The argument is "work" or "search".
use strict;
use warnings;
use RT -init;
use MIME::Entity;

sub must { $_[0] or die "refused: $_[-1]\n" }

sub expect_found {
    my ($user, $query, $expected) = @_;
    my $tickets = RT::Tickets->new($user);
    must($tickets->FromSQL($query));
    my $found = join ',', sort map { $_->id } @{ $tickets->ItemsArrayRef };
    $found eq $expected or die "$query: expected '$expected', got '$found'\n";
}

if ($ARGV[0] eq 'search') {
    expect_found(RT::CurrentUser->new('ann'), "Content LIKE 'lanterns'", '1');
    exit;
}

must(RT::User->new(RT->SystemUser)->Create(Name => $_, EmailAddress => "$_\@example.test", Privileged => 1))
    for qw(ann bob);
my ($ann, $bob) = map { RT::CurrentUser->new($_) } qw(ann bob);
my $queue = RT::Queue->new(RT->SystemUser);
must($queue->Load('General'));
must(RT->PrivilegedUsers->PrincipalObj->GrantRight(Object => $queue, Right => $_)) for qw(CreateTicket OwnTicket);
must($queue->RoleGroup('Requestor')->PrincipalObj->GrantRight(Object => $queue, Right => $_))
    for qw(ShowTicket ModifyTicket ReplyToTicket);

my @tickets;
for ([$ann, 'The lantern is dark'], [$bob, 'Another lantern'], [$ann, 'Still dark']) {
    my ($user, $text) = @$_;
    my $message = MIME::Entity->build(Type => 'text/plain', Data => $text);
    push @tickets, RT::Ticket->new($user);
    must($tickets[-1]->Create(Queue => 'General', Subject => $text, Requestor => $user->id, MIMEObj => $message));
}
must($tickets[0]->Correspond(Content => 'Any news?'));
must($tickets[0]->SetOwner($ann->id));
must($tickets[2]->MergeInto($tickets[0]->id));
must($tickets[0]->SetStatus('resolved'));
expect_found($ann, "Subject LIKE 'lantern'", '1');
expect_found($ann, "Owner = 'ann' AND Status = 'resolved'", '1');
expect_found($bob, "Requestor.EmailAddress LIKE 'example.test'", '2');
