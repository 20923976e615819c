//! An operator who knows only `dbStatus` and follows the commands that Quorate prints gets a healthy grid back.

use std::collections::BTreeSet;

use quorate_tests::admin::Admin;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Duration, Instant, sleep};

const ACCOUNTS: i64 = 30;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    Crash,
    LostDisk,
}

struct Operator<'a> {
    grid: &'a mut Grid,
    /// The instances whose data directories were lost.
    emptied: BTreeSet<usize>,
    /// The commands that have succeeded.
    history: Vec<String>,
}

/// The commands in a message. Each ends at a semicolon or with its line.
fn commands_in(text: &str) -> Vec<String> {
    let commands = text.split(['\n', ';']).filter_map(|part| part.rsplit_once("quorate-admin "));
    commands.map(|(_, command)| command.trim().to_owned()).collect()
}

/// The first command that a message offers for the case that instances do not come back.
fn last_resort_command(text: &str) -> Option<String> {
    commands_in(text.split_once("permanently lost:")?.1).into_iter().next()
}

impl Operator<'_> {
    /// Runs a printed command, confirms it if asked to, and returns all its output.
    async fn run(&mut self, command: &str) -> String {
        let mut words: Vec<&str> = command.split(' ').collect();
        let mut admin = self.grid.admin().clone();
        if let ["--at", address, ..] = words[..] {
            admin = Admin::new([address.rsplit_once(':').unwrap().1.parse().unwrap()]);
            words.drain(..2);
        }
        let mut ended = admin.run(&words).await;
        if ended.err.contains("pass -yes") {
            words.push("-yes");
            ended = admin.run(&words).await;
        }
        println!("$ {command}\n{}{}", ended.out, ended.err);
        if ended.code == 0 {
            self.history.push(command.to_owned());
        }
        ended.out + &ended.err
    }

    /// Runs the commands in a message, and those that their refusals recommend instead.
    async fn follow(&mut self, message: &str) {
        for command in commands_in(message) {
            let output = self.run(&command).await;
            for refusal in output.lines().filter(|line| line.starts_with("Error")) {
                for instead in commands_in(refusal) {
                    self.run(&instead).await;
                }
            }
        }
    }

    /// Starts the stopped instances that a message asks for.
    fn start_named(&mut self, message: &str, with_emptied: bool) {
        let message = message.to_lowercase();
        for number in 1..=self.grid.size() {
            let name = format!("localhost.instance{number}");
            let phrases = [format!("start instance {name}"), format!("# start {name}"), "start data instances".into()];
            let is_named = phrases.iter().any(|phrase| message.contains(phrase));
            if is_named && (with_emptied || !self.emptied.contains(&number)) && !self.grid.instance(number).is_running()
            {
                self.grid.restart(number);
            }
        }
    }

    /// Follows the last words of the instances that have refused to start, and starts them again.
    async fn help_refusing_instances(&mut self) {
        for number in self.emptied.clone() {
            if self.grid.instance(number).exit_status().is_some_and(|status| status.code().is_some()) {
                let log = self.grid.log_text(number);
                self.follow(log.lines().last().unwrap()).await;
                self.grid.restart(number);
            }
        }
    }

    /// Looks at the status once and acts on it. Returns whether the database is healthy.
    async fn step(&mut self) -> bool {
        let advice = self.run("dbStatus demo").await;
        if advice.starts_with("Database demo: healthy") && !advice.contains("STALE") {
            return true;
        }
        let is_managed = advice.starts_with("Database demo") && !advice.contains("STALE");
        match last_resort_command(&advice) {
            Some(mut command) if self.emptied.len() > 1 => {
                // Without management, a command is refused and names the one that must come first.
                while let Some(next) = last_resort_command(&self.run(&command).await).filter(|next| *next != command) {
                    command = next;
                }
            }
            Some(_) => self.start_named(&advice, false),
            None => {
                self.help_refusing_instances().await;
                // Lost hosts are rebuilt only once the database serves again.
                let serves = self.emptied.len() < 2 || self.history.iter().any(|it| it.starts_with("dbRevive"));
                self.start_named(&advice, is_managed && serves);
            }
        }
        false
    }
}

/// Lets instances fail under writes, and returns the commands that repaired the grid.
async fn recover_from(failures: &[Failure], seed: u64) -> Vec<String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut grid = Grid::start_with(Options { replica_sets: 2, ..Options::default() }).await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start(&gateways, ACCOUNTS, 2, 0, seed);
    bank.progress(rng.random_range(10..40)).await;

    let mut victims = [1, 2, 3];
    victims.shuffle(&mut rng);
    let mut operator = Operator { grid: &mut grid, emptied: BTreeSet::new(), history: Vec::new() };
    for (failure, number) in failures.iter().zip(victims) {
        operator.grid.kill(number);
        if *failure == Failure::LostDisk {
            std::fs::remove_dir_all(operator.grid.instance(number).data()).unwrap();
            operator.emptied.insert(number);
        }
    }
    let deadline = Instant::now() + 2 * SETTLE;
    // The status may lag behind the failures.
    while !(operator.step().await && (1..=3).all(|number| operator.grid.instance(number).is_running())) {
        assert!(Instant::now() < deadline, "the advice does not lead to a healthy grid");
        sleep(Duration::from_millis(300)).await;
    }
    let history = operator.history;
    bank.progress(10).await;
    if history.iter().any(|command| command.starts_with("dbRevive")) {
        // A revival may lose the last transfers, or parts of them.
        drop(bank);
    } else {
        bank.finish().await.unwrap();
    }
    grid.expect_error("instanceReplace");
    grid.finish().await;
    history
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_commands_repair_a_crash_and_a_lost_disk_without_loss() {
    let history = recover_from(&[Failure::Crash, Failure::LostDisk], 1).await;
    assert!(!history.iter().any(|command| command.contains("-force") || command.contains("dbRevive")), "{history:?}");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn the_printed_commands_repair_the_loss_of_two_of_three_hosts() {
        let history = recover_from(&[Failure::LostDisk; 2], 2).await;
        assert!(history.iter().any(|command| command == "dbRevive demo"), "{history:?}");
    }
}
