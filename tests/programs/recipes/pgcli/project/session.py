"""Drives pgcli's executor and completer as its prompt does."""

import os
import sys

from pgcli.completion_refresher import CompletionRefresher
from pgcli.pgcompleter import PGCompleter
from pgcli.pgexecute import PGExecute
from pgspecial.main import PGSpecial
from prompt_toolkit.document import Document

# Each command, and text that its output must contain.
COMMANDS = {
    r"\l+": "pgcli",
    r"\du+": "postgres",
    r"\dn+": "public",
    r"\d": "purchase_id_seq",
    r"\dt+": "People who buy",
    r"\di+": "purchase_large",
    r"\ds+": "customer_id_seq",
    r"\dv+": "spending",
    r"\dm+": "moods",
    r"\df+ with_tax": "rate numeric DEFAULT 0.2",
    r"\dT+": "high",
    r"\dD+": "email",
    r"\dp": "=r/postgres",
    r"\ddp": "=r/postgres",
    r"\dx": "plpgsql",
    r"\db": "pg_default",
    r"\dF": "english",
    r"\dE": "SELECT 0",
    r"\d+ customer": "purchase_buyer_fkey",
    r"\d+ purchase": "BEFORE DELETE",
    r"\d+ purchase_large": "total > 100",
    r"\d+ visit": "visit_2024",
    r"\d+ visit_2024": "FOR VALUES FROM",
    r"\d+ spending": "GROUP BY",
    r"\d+ moods": "mood",
    r"\d customer_id_seq": "customer.id",
    r"\sf with_tax": "net * (1 + rate)",
}
COMPLETIONS = {
    "SELECT * FROM spen": "spending",
    "SELECT * FROM purchase WHERE tot": "total",
    "SELECT * FROM purchase JOIN ": "customer ON customer.id = purchase.buyer",
    "SELECT with_t": "with_tax(",
    "SELECT NULL::emai": "email",
    r"\c pgc": "pgcli",
}

executor = PGExecute(dsn=os.environ["DATABASE_URL"])
failures = []
if sys.argv[1] == "describe":
    for command, expected in COMMANDS.items():
        results = executor.run(command, PGSpecial(), exception_formatter=str)
        output = str([(title, list(rows or ()), status) for title, rows, _, status, *_ in results])
        if expected not in output:
            failures.append(f"{command}: {expected!r} is missing from {output}")
else:
    completer = PGCompleter(smart_completion=True, pgspecial=PGSpecial())
    for refresh in CompletionRefresher.refreshers.values():
        refresh(completer, executor)
    for text, expected in COMPLETIONS.items():
        offered = [completion.text for completion in completer.get_completions(Document(text), None)]
        if not any(completion.startswith(expected) for completion in offered):
            failures.append(f"{text}: {expected!r} is missing from {offered}")
sys.exit("\n".join(failures) or None)
