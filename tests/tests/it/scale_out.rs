//! The counts and placements that the scale-out benchmarks report. Their times are not checked.

use quorate_tests::instance::program;
use quorate_tests::ports::Ports;
use tokio::process::Command;

/// Runs a script of `bench`, which fails if a statement does or if the tables end up inconsistent. Returns its output.
async fn bench(script: &str, arguments: &str) -> String {
    let mut ports = Ports::reserve();
    let mut command = Command::new(format!("../bench/{script}"));
    command.arg("--quorate").arg(program("quorate")).args(["--base-port", &ports.take().to_string()]);
    let output = command.args(arguments.split(' ')).kill_on_drop(true).output().await.unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(output.status.success(), "{out}{err}");
    out
}

/// The last cell of the table row with this name.
fn last_cell<'a>(output: &'a str, name: &str) -> &'a str {
    let is_named = |line: &&str| line.split('|').nth(1).map(str::trim) == Some(name);
    let row = output.lines().find(is_named).unwrap_or_else(|| panic!("{output}"));
    row.rsplit('|').nth(1).unwrap().trim()
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "slow: make test-long runs it"]
    async fn tpcc_spreads_by_warehouse_and_no_transaction_is_retried() {
        let output = bench("scale-out", "--workloads tpcc --instances 3 --seconds 1").await;
        for column in ["c_w_id", "o_w_id", "no_w_id", "ol_w_id", "s_w_id", "d_w_id", "w_id"] {
            assert!(output.contains(&format!("1 HASH ({column})")), "{output}");
        }
        assert!(output.contains("1 DUPLICATE"), "{output}");
        assert_eq!(last_cell(&output, "tpcc"), "0", "{output}");
    }

    #[tokio::test]
    #[ignore = "slow: make test-long runs it"]
    async fn an_index_read_of_a_small_table_takes_at_most_8_messages_on_12_instances() {
        let output = bench("scaling", "--instances 12 --placement auto --seconds 2").await;
        let (_, messages) = last_cell(&output, "Read by an ordinary index").split_once(", ").unwrap();
        assert!((2.0..=8.0).contains(&messages.parse::<f64>().unwrap()), "{output}");
    }
}
