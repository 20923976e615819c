//! Network addresses, bit strings, `timetz` and ranges.

use quorate_sql_types::extended::network::{Family, Inet, MacAddress};
use quorate_sql_types::extended::timetz::TimeTz;
use quorate_sql_types::types::Extended;
use quorate_sql_types::value::{USECS_PER_DAY, Value};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::{check_encodings, parse};

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).unwrap()
}

fn inet(random: &mut StdRng) -> Inet {
    let family = pick(random, &[Family::V4, Family::V6]);
    let groups = random.random_range(1..=8);
    let address = (0..groups).fold(0, |address, _| address << 16 | pick(random, &[0, 0, 1, 0x8000, 0xffff]));
    Inet::new(family, address, pick(random, &[0, 1, 15, 16, 31, 32, 97, 128]))
}

#[test]
fn ip_addresses() {
    check_encodings(&Extended::Inet.ty(), |random| Value::of(inet(random)));
    check_encodings(&Extended::Cidr.ty(), |random| Value::of(inet(random).network()));
}

#[test]
fn mac_addresses() {
    fn mac<const N: usize>(random: &mut StdRng) -> Value {
        Value::of(MacAddress::<N>(std::array::from_fn(|_| pick(random, &[0, 0x0a, 0xff]))))
    }
    check_encodings(&Extended::MacAddr.ty(), mac::<6>);
    check_encodings(&Extended::MacAddr8.ty(), mac::<8>);
}

#[test]
fn log_positions() {
    let position =
        |random: &mut StdRng| quorate_sql_types::extended::lsn::Lsn(pick(random, &[0, 0xff, 1 << 32, u64::MAX]));
    check_encodings(&Extended::Lsn.ty(), |random| Value::of(position(random)));
}

#[test]
fn bit_strings() {
    for ty in [Extended::Bit.ty(), Extended::VarBit.ty()] {
        check_encodings(&ty, |random| {
            let digits: String = (0..random.random_range(0..18)).map(|_| pick(random, &['0', '0', '0', '1'])).collect();
            parse(&digits, &ty)
        });
    }
}

#[test]
fn times_with_zones() {
    check_encodings(&Extended::TimeTz.ty(), |random| {
        let time = pick(random, &[0, 1, USECS_PER_DAY / 24, USECS_PER_DAY / 12, USECS_PER_DAY - 1, USECS_PER_DAY]);
        Value::of(TimeTz { time, offset: pick(random, &[-57_599, -3600, -1, 0, 3600, 19_800, 57_599]) })
    });
}

#[test]
fn ranges() {
    let times = ["-infinity", "0044-03-15 BC", "2026-01-01", "2026-01-02 10:00:00.5", "infinity"];
    for (kind, ascending) in [
        (Extended::Int4Range, ["-2147483648", "-1", "0", "1", "300"]),
        (Extended::Int8Range, ["-9223372036854775808", "-1", "0", "1", "5000000000"]),
        (Extended::NumRange, ["-Infinity", "-0.5", "1.0", "1.00", "NaN"]),
        (Extended::DateRange, times),
        (Extended::TsRange, times),
        (Extended::TsTzRange, times),
    ] {
        check_encodings(&kind.ty(), |random| {
            let low = random.random_range(0..ascending.len());
            let (lower, upper) = (ascending[low], pick(random, &ascending[low..]));
            let (lower, upper) = (pick(random, &["", lower, lower]), pick(random, &["", upper, upper]));
            parse(&format!("{}{lower},{upper}{}", pick(random, &['[', '(']), pick(random, &[']', ')'])), &kind.ty())
        });
    }
}

#[test]
fn money_survives_every_encoding() {
    let ty = Extended::Money.ty();
    check_encodings(&ty, |random| {
        let cents = random.random::<i64>() >> random.random_range(0..64);
        let (sign, amount) = (if cents < 0 { "-" } else { "" }, cents.unsigned_abs());
        parse(&format!("{sign}{}.{:02}", amount / 100, amount % 100), &ty)
    });
}

#[test]
fn points_survive_every_encoding() {
    let ty = Extended::Point.ty();
    check_encodings(&ty, |random| {
        let [x, y] =
            [(); 2].map(|()| f64::from(random.random_range(-5..5)) * 10_f64.powi(random.random_range(-30..30)));
        parse(&format!("({x},{y})"), &ty)
    });
}

#[test]
fn xml_survives_every_encoding() {
    let ty = Extended::Xml.ty();
    let parts = ["text", "<a b='1'/>", "<!--é-->", "&amp;", "<![CDATA[<]]>", "<?p q?>"];
    check_encodings(&ty, |random| {
        let mut text = String::new();
        for _ in 0..random.random_range(0..5) {
            let part = parts[random.random_range(0..parts.len())];
            text = if random.random() { format!("<n>{text}{part}</n>") } else { text + part };
        }
        parse(&text, &ty)
    });
}
