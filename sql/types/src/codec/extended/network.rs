//! `inet`, `cidr`, `macaddr` and `macaddr8`.

mod inet;
mod inet_input;
mod mac;

pub use inet::{Family, Inet};
pub use mac::MacAddress;

use super::{Codec, Codecs};
use crate::types::Extended;

pub(super) const CODECS: Codecs = &[
    (&[Extended::Inet, Extended::Cidr], Codec::of::<Inet>()),
    (&[Extended::MacAddr], Codec::of::<MacAddress<6>>()),
    (&[Extended::MacAddr8], Codec::of::<MacAddress<8>>()),
];
