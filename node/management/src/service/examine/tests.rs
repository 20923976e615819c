//! Situations that real processes do not stay in for long enough to be examined.

use super::*;
use crate::model::generation::{Generation, Position};
use crate::service::survey::{ManagementState, MemberState};

/// One letter an instance: `A`ctive, `S`tandby, `J`oining, a manager that is `D`own or runs an `O`lder binary, `-`
/// none.
fn survey(letters: &str) -> Survey {
    let numbered = || (1..).zip(letters.chars());
    let electorates =
        vec![numbered().filter(|(_, letter)| "ASDO".contains(*letter)).map(|(number, _)| number).collect()];
    let instances = numbered().map(|(number, letter)| {
        let (leads, seated) = (letter == 'A', letter != '-');
        let applied = 10 - u64::from(number);
        let member =
            MemberState { leads, decides: leads, applied, electorates: electorates.clone(), ..Default::default() };
        SurveyedInstance {
            number,
            name: format!("h{number}.i"),
            address: format!("h{number}:1"),
            seat: seated.then_some(if letter == 'J' { Stage::Joining } else { Stage::Voting }),
            meant_to_manage: seated,
            leaving: false,
            heard: match letter {
                'D' => SurveyResponse::Silent,
                'O' => SurveyResponse::Alive,
                _ => SurveyResponse::Standing(ManagementState {
                    seated,
                    member: seated.then_some(member),
                    ..Default::default()
                }),
            },
        }
    });
    Survey { position: Position::default(), level: 2, instances: instances.collect() }
}

fn said(survey: &mut Survey, number: usize) -> &mut ManagementState {
    let SurveyResponse::Standing(standing) = &mut survey.instances[number - 1].heard else {
        panic!("{number} says nothing")
    };
    standing
}

fn commands(survey: &Survey) -> Vec<String> {
    examine(survey, 0)
        .commands
        .iter()
        .filter_map(|line| line.strip_prefix("quorate-admin --at "))
        .map(str::to_owned)
        .collect()
}

#[test]
fn t124_a_manager_whose_roles_differ_is_seated_anew() {
    let mut without_member = survey("ASS-");
    said(&mut without_member, 3).member = None;
    for survey in [without_member, survey("ASJ-")] {
        assert_eq!(examine(&survey, 0).headline, ["Recorded roles of h3.i differ"]);
        assert_eq!(commands(&survey), ["h1:1 mgmtStandbyStop h3.i", "h1:1 mgmtStandbyStart h3.i"]);
    }
}

#[test]
fn no_force_is_advised_while_management_may_live() {
    let mut out_of_sight = survey("SDD-");
    said(&mut out_of_sight, 4).reports_to = Some(2);
    for survey in [survey("SSD"), survey("SOD"), out_of_sight] {
        assert_eq!(examine(&survey, 0).headline[0], "Management instances are up but not replicating");
        assert_eq!(commands(&survey), ["h1:1 mgmtExamine"]);
    }
}

#[test]
fn the_votes_in_the_log_say_whether_the_majority_is_lost() {
    let mut changing = survey("SDJ");
    for number in [1, 3] {
        said(&mut changing, number).member.as_mut().unwrap().electorates = vec![[1, 2].into(), [1, 2, 3].into()];
    }
    assert_eq!(changing.evidence_of_majority(), None, "two of three answer, but only one of the two that voted before");
}

#[test]
fn a_manager_of_an_era_that_is_over_is_not_active() {
    let mut survey = survey("ADD");
    survey.position.era = Generation { number: 1, founder: 2 };
    assert!(!examine(&survey, 0).managed);
}

#[test]
fn standbys_go_to_other_hosts_and_make_no_even_number() {
    assert_eq!(commands(&survey("SDD-")), ["h1:1 mgmtActiveStart -force"]);
    let mut crowded = survey("ASD--");
    crowded.instances[3].name = "h1.other".into();
    assert_eq!(commands(&crowded), ["h1:1 mgmtStandbyStop h3.i", "h1:1 mgmtStandbyStart h5.i"]);
    assert!(commands(&Survey { level: 1, ..crowded }).is_empty(), "they would be refused");
}

#[test]
fn the_active_one_comes_first_and_lag_counts_from_the_furthest() {
    let rows = examine(&survey("SAS"), 0).managers;
    assert_eq!(
        rows.iter().map(|row| (row.host.as_str(), row.lag)).collect::<Vec<_>>(),
        [("h2", 1), ("h1", 0), ("h3", 2)]
    );
}

#[test]
fn an_instance_that_is_being_deleted_is_given_no_role() {
    for letters in ["AS-", "ASD-", "DD---", "DD-S"] {
        let mut survey = survey(letters);
        let last = survey.instances.last_mut().unwrap();
        (last.leaving, last.meant_to_manage) = (true, true);
        let advice = commands(&survey).join("; ");
        assert!(!advice.contains(&format!("h{}", letters.len())), "{letters}: {advice}");
    }
}
