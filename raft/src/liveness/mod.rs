//! The policies that decide when to elect a leader or to transfer a leadership. Safety depends on none of them.
//!
//! By default, a follower starts a pre-vote after an election timeout, and a leader keeps its leadership. Each policy
//! changes that in one situation. Where two policies disagree, the one in the higher row wins:
//!
//! | Policy | Situation | Effect | Interaction with other policies |
//! |---|---|---|---|
//! | [`leadership_drain`] | Instance is stopping | Hands off all leaderships | Gets new ones only from a witness |
//! | [`host_health`] | Bad disk or network | Transfers to a healthier host | Never picks a draining target |
//! | [`fast_failover`] | No inbound connections | Transfers to an electable voter | Skips a target that is not ready |
//! | [`fast_failover`] | Leader's process exited | Elects at once | Skips the pre-vote, and so the back-off |
//! | [`quiescence`] | Group is idle | Shares heartbeats; refuses pre-votes | Not a quorum loss; ends on transfer |
//! | [`slow_disk`] | Follower's disk is slow | Still acknowledges heartbeats | Quorum is lost only if the disk hangs |
//! | [`quorum_loss`] | Leader has no quorum | Pauses, so followers can elect | Its pauses do not restart the back-off |
//! | [`backoff`] | Leader churn, local stall, packet loss | Delays pre-votes, up to a limit | Never delays a transfer |
//!
//! The policies in the first three rows move the leadership away from a running leader, using [`transfer`]. They
//! restrict only transfers: a draining or unhealthy instance can still win an election. Read leases override every
//! policy: a voter that has promised to keep its vote for a lease cannot change it until that promise expires.
//!
//! The state that hosts and groups keep for these policies is in `liveness_state`.

mod backoff;
pub(crate) mod fast_failover;
pub(crate) mod host_health;
pub(crate) mod leadership_drain;
pub(crate) mod quiescence;
pub(crate) mod quorum_loss;
pub(crate) mod slow_disk;
pub(crate) mod transfer;
