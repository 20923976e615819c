//! Runs the scripts in `tests/screens`: an operator's commands after the loss of instances, and their output. While
//! only managers fail, a client keeps writing and must see no error.
//!
//! | Line | Meaning |
//! |---|---|
//! | `// …` | a comment |
//! | `N$ COMMAND` | `quorate-admin` at instance N. Its output follows, and `[exit C]` unless that is 0 |
//! | `N$ sql STATEMENTS` | the same for `quorate sql` |
//! | `! paste` | gives the commands that were recommended last to a shell |
//! | `! kill N…`, `! lose N…`, `! start N…` | ends processes, ends them permanently, starts them again |
//! | `! hear` | waits until all instances act on what management has decided |
//! | `! cut N…` | takes their power |
//! | `! add N…` | starts one more instance, with these `management_peers`, and waits until it is up |
//!
//! `mgmtExamine` and `dbStatus` are retried until their output matches.
//!
//! Screens are compared word by word, without the rules of tables; `*` stands for a word, `…` for the rest of a line,
//! `@N` for the address of instance N.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_tests::admin::CommandOutput;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::instance::program;
use quorate_tests::wait::eventually;

fn screen_matches(wanted: &[String], screen: &str) -> bool {
    let shown: Vec<&str> = screen.lines().filter(|line| !line.is_empty() && !line.starts_with("--")).collect();
    shown.len() == wanted.len()
        && wanted.iter().zip(shown).all(|(wanted, shown)| {
            let mut words = shown.split_whitespace();
            let mut fixed = wanted.trim_end_matches('…').split_whitespace();
            fixed.all(|word| words.next().is_some_and(|is| word == "*" || word == is))
                && (wanted.ends_with('…') || words.next().is_none())
        })
}

async fn run_recommended_commands(screen: &str) {
    let (_, commands) = screen.split_once("Recommended commands:\n").unwrap();
    let path = format!("{}:/usr/bin:/bin", program("quorate-admin").parent().unwrap().display());
    let ended = tokio::process::Command::new("sh").args(["-ec", commands]).env("PATH", path).output().await.unwrap();
    assert!(ended.status.success(), "{commands}{ended:?}");
}

async fn sql(port: u16, statements: &str) -> CommandOutput {
    let mut client = tokio::process::Command::new(program("quorate"));
    let ended = client
        .args(["sql", "-qAt", &format!("postgres://127.0.0.1:{port}/demo"), "-c", statements])
        .output()
        .await
        .unwrap();
    let [out, err] = [ended.stdout, ended.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    CommandOutput { code: ended.status.code().unwrap(), out, err }
}

async fn act(grid: &mut Grid, action: &str, screen: &str) {
    let mut words = action.split(' ');
    let (verb, numbers) = (words.next().unwrap(), words.map(|number| number.parse::<usize>().unwrap()));
    match verb {
        "hear" => {
            let sequence = grid.status().await.unwrap().sequence;
            let heard = async || {
                anyhow::ensure!(grid.status().await?.heard_sequence >= sequence);
                Ok(())
            };
            eventually("all have heard", SETTLE, heard).await;
        }
        "paste" => run_recommended_commands(screen).await,
        "kill" => numbers.for_each(|number| grid.kill(number)),
        "cut" => grid.cut_power(&numbers.collect::<Vec<_>>()),
        "lose" => numbers.for_each(|number| grid.lose(number)),
        "start" => {
            for number in numbers {
                grid.restart(number);
                eventually("it runs", SETTLE, async || Ok(grid.session(number).batch("").await?)).await;
            }
        }
        "add" => {
            grid.add_until_up(&numbers.collect::<Vec<_>>()).await;
        }
        _ => panic!("no such action: {action}"),
    }
}

async fn run_script(grid: &mut Grid, script: &str) {
    let mut lines = script.lines().filter(|line| !line.is_empty() && !line.starts_with("//")).peekable();
    let (mut screen, mut sequence) = (String::new(), 0);
    while let Some(line) = lines.next() {
        if let Some(action) = line.strip_prefix("! ") {
            act(grid, action, &screen).await;
            continue;
        }
        let (mut wanted, size) = (Vec::new(), grid.size());
        while let Some(shown) = lines.next_if(|line| !line.starts_with("! ") && !line.contains("$ ")) {
            let placed =
                |text: String, n| text.replace(&format!("@{n}"), &format!("127.0.0.1:{}", grid.instance(n).peer_port));
            wanted.push((1..=size).fold(shown.to_owned(), placed));
        }
        let (at, command) = line.split_once("$ ").unwrap();
        let (admin, port) = (grid.admin_at(at.parse().unwrap()), grid.instance(at.parse().unwrap()).sql_port);
        let attempt = async || {
            let ended = match command.strip_prefix("sql ") {
                Some(statements) => sql(port, statements).await,
                None => admin.run(&command.split(' ').collect::<Vec<_>>()).await,
            };
            // A command prints its progress only if it is slow.
            let notes = ended.err.lines().filter(|line| {
                ended.code != 0
                    || !(command.ends_with("-yes") || command.ends_with("-wait"))
                    || !line.starts_with("  ")
                    || line.ends_with('.')
            });
            let shown = notes.map(|line| format!("{line}\n")).collect::<String>() + &ended.out;
            let exit = if ended.code == 0 { String::new() } else { format!("[exit {}]", ended.code) };
            anyhow::ensure!(
                screen_matches(&wanted, &format!("{shown}{exit}")),
                "{line}\n{shown}{exit}\nwanted:\n{}",
                wanted.join("\n")
            );
            Ok(shown)
        };
        screen = if command == "mgmtExamine" || command.starts_with("dbStatus") {
            eventually(line, SETTLE, attempt).await
        } else {
            attempt().await.unwrap()
        };
        if screen.contains("No action required") {
            let before = std::mem::replace(&mut sequence, admin.display().await.unwrap().sequence);
            assert!(sequence >= before, "the sequence fell from {before} to {sequence}");
        }
    }
}

/// Runs a script on management-only instances, of which the first is active, and three data instances.
async fn run(managers: usize, script: &str) {
    // Screens name the active manager, so a busy machine must not depose it. A failover must still fit into the 3 s
    // that commands wait for one.
    let config = "election_min = '700ms'\nelection_max = '1100ms'".to_owned();
    let options =
        Options { instances: managers + 3, managers: Some(managers), dedicated: true, config, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    grid.admin_at(1).must("mgmtActiveSwitch").await;
    let (mut session, ended) = (grid.session(managers + 1), AtomicBool::new(false));
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY)").await.unwrap();
    let client = async {
        let (mut rows, mut pace) = (0, tokio::time::interval(Duration::from_millis(20)));
        while !ended.load(Ordering::Relaxed) {
            rows += 1;
            session.batch(&format!("INSERT INTO t VALUES ({rows})")).await.unwrap();
            pace.tick().await;
        }
        assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), rows);
    };
    let operator = async {
        run_script(&mut grid, script).await;
        grid.admin().must("dbCreate later --wait=25").await;
        ended.store(true, Ordering::Relaxed);
    };
    tokio::join!(client, operator);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t127_a_single_manager_comes_back() {
    run(1, include_str!("../../screens/one_manager")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t120_t122_t125_t126_t131_t133_t134_two_managers_fail_in_every_way() {
    run(2, include_str!("../../screens/two_managers")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t121_t128_t129_t130_t132_lost_managers_are_replaced_while_a_majority_lives() {
    run(3, include_str!("../../screens/three_managers")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t123_t136_the_recommended_commands_repair_the_loss_of_most_or_all_managers() {
    run(3, include_str!("../../screens/lost_managers")).await;
}

/// Runs a script on instances that all have the management role, and hold two replica sets.
async fn run_on_data(instances: usize, script: &str) {
    let mut grid = Grid::start_with(Options { instances, replica_sets: 2, ..Options::default() }).await;
    run_script(&mut grid, script).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_copies_are_lost_and_the_third_is_revived() {
    run_on_data(3, include_str!("../../screens/revival")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t137_t138_t140_t141_t142_the_model_is_defined_before_any_host_is_set_up() {
    let mut grid = Grid::start_with(Options { replica_sets: 2, ..Options::default() }).await;
    run_script(&mut grid, include_str!("../../screens/model")).await;
    grid.admin().must("modelApply -wait").await;
    assert!(grid.status().await.unwrap().elements.iter().any(|it| it.instance == "instance4" && it.replica_set > 0));

    let file = grid.folder().join("model.json");
    let import = format!("modelImport {} -apply", file.display());
    grid.admin().must(&format!("modelExport {}", file.display())).await;
    let exported = std::fs::read_to_string(&file).unwrap();
    let commented = exported.replace("\"comment\": \"\"", "\"comment\": \"a laptop\"");
    std::fs::write(&file, &commented).unwrap();
    grid.admin().must(&import).await;
    assert_eq!(grid.admin().must("modelExport -current").await, commented);
    assert!(
        grid.admin().must("modelCompare -version 2 -current").await.contains("\n+      \"comment\": \"a laptop\",\n")
    );
    std::fs::write(&file, commented.replace("\"k\": 3", "\"k\": 1")).unwrap();
    let frail = grid.admin().run(&import.split(' ').collect::<Vec<_>>()).await;
    assert!(frail.code == 1 && frail.err.contains("would not survive the loss of a host"), "{frail:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t10_two_of_three_copies_are_lost_and_their_set_is_evicted() {
    run_on_data(6, include_str!("../../screens/eviction")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t12_t81_t83_t85_t87_t88_a_set_failure_at_durability_0_rolls_all_sets_back_to_an_epoch() {
    // Only the script creates epochs.
    let config = "epoch_interval = '8760h'\nreplica_set_timeout = '3s'".to_owned();
    let options = Options { instances: 6, replica_sets: 2, config, power_cuts: true, ..Options::default() };
    let mut grid = Grid::start_with(Options { managers: Some(3), ..options }).await;
    run_script(&mut grid, include_str!("../../screens/durability_0")).await;
    grid.finish().await;
}
