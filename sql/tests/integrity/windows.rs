//! Compares window functions with the definition of a frame, on seeded random rows, in memory and on disk.

use futures::executor::block_on;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::value::{Row, Value};
use rand::prelude::*;

/// Evaluates window calls over rows with the integer columns `id`, `part` and `k`.
fn run(calls: &str, rows: Vec<Row>) -> Vec<Row> {
    let numbers =
        |row: &Row| format!("({})", Vec::from_iter(row.iter().map(|it| it.as_i64().unwrap().to_string())).join(","));
    let values = Vec::from_iter(rows.iter().map(numbers)).join(",");
    let [resident, spilled] = [0, 1].map(|kb| {
        let sql = format!(
            "SET quorate.work_memory = {kb}; SELECT id, part, k, {calls} FROM (VALUES {values}) t(id, part, k)"
        );
        block_on(super::run(&mut super::session(MemoryDatabase::new()), &sql)).unwrap()
    });
    assert_eq!(resident, spilled, "{calls}");
    resident
}

fn row(id: i32, part: i32, key: i32) -> Row {
    vec![id.into(), part.into(), key.into()]
}

fn column(rows: &[Row], n: usize) -> Vec<i64> {
    rows.iter().map(|row| row[n].as_i64().unwrap()).collect()
}

#[test]
fn window_frames_match_their_definition() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let spread = *[3, 30, 100].choose(&mut random).unwrap();
        let rows = (0..random.random_range(1..70)).map(|id| row(id, 0, random.random_range(0..spread))).collect();
        let unit = *["ROWS", "RANGE", "GROUPS"].choose(&mut random).unwrap();
        let exclusion = *["NO OTHERS", "CURRENT ROW", "GROUP", "TIES"].choose(&mut random).unwrap();
        let (direction, sign) = *[("ASC", 1), ("DESC", -1)].choose(&mut random).unwrap();
        let mut bounds = [(); 2].map(|()| *[-1000, -25, -3, -1, 0, 1, 2, 30, 1000].choose(&mut random).unwrap());
        bounds.sort_by_key(|bound: &i64| bound.signum());
        let [start, end] = bounds.map(|bound| match bound {
            0 => "CURRENT ROW".to_owned(),
            ..0 => format!("{} PRECEDING", -bound),
            _ => format!("{bound} FOLLOWING"),
        });
        let window = format!("(ORDER BY k {direction} {unit} BETWEEN {start} AND {end} EXCLUDE {exclusion})");
        let calls = ["sum(id)", "min(id)", "string_agg(id::text, ',')", "nth_value(id, 2)", "last_value(id)"];
        let rows = run(&calls.map(|call| format!("{call} OVER {window}")).join(", "), rows);

        let (ids, keys) = (column(&rows, 0), column(&rows, 2));
        assert!(keys.iter().map(|key| key * sign).zip(&ids).is_sorted(), "seed {seed}");
        let mut distinct = keys.clone();
        distinct.dedup();
        let coordinate = |n: usize| match unit {
            "ROWS" => n as i64,
            "RANGE" => keys[n] * sign,
            _ => distinct.iter().position(|key| *key == keys[n]).unwrap() as i64,
        };
        for (current, row) in rows.iter().enumerate() {
            let is_in_frame = |n: &usize| {
                let is_excluded = match exclusion {
                    "CURRENT ROW" => *n == current,
                    "GROUP" => keys[*n] == keys[current],
                    "TIES" => keys[*n] == keys[current] && *n != current,
                    _ => false,
                };
                !is_excluded && (bounds[0]..=bounds[1]).contains(&(coordinate(*n) - coordinate(current)))
            };
            let frame: Vec<i32> = (0..rows.len()).filter(is_in_frame).map(|n| ids[n] as i32).collect();
            let expected: [Value; 5] = [
                frame.iter().map(|id| i64::from(*id)).reduce(|a, b| a + b).into(),
                frame.iter().min().copied().into(),
                frame.iter().map(i32::to_string).reduce(|a, b| format!("{a},{b}")).into(),
                frame.get(1).copied().into(),
                frame.last().copied().into(),
            ];
            assert_eq!(row[3..], expected, "seed {seed}, row {current} of {window}");
        }
    }
}

#[test]
fn rows_come_out_in_the_order_of_the_first_window_written() {
    let rows = || vec![row(1, 1, 5), row(2, 0, 7), row(3, 1, 4), row(4, 0, 7)];
    let result = run("rank() OVER (PARTITION BY part ORDER BY k DESC), count(*) OVER ()", rows());
    assert_eq!([0, 3, 4].map(|n| column(&result, n)), [[2, 4, 1, 3], [1, 1, 1, 2], [4, 4, 4, 4]]);
    let result = run("rank() OVER (ORDER BY k), row_number() OVER (ORDER BY id DESC)", rows());
    assert_eq!([0, 3, 4].map(|n| column(&result, n)), [[3, 1, 4, 2], [1, 2, 3, 3], [2, 4, 1, 3]]);
}
