//! Decisions as functions of their inputs: nothing here takes a lock, reads a clock or does I/O.
//!
//! | module | owns |
//! | --- | --- |
//! | [`assignment`] | stream and consumer assignments, in upstream's JSON |
//! | [`balance`] | which leaders a server gives away |
//! | [`bounds`] | the sizes of configurations |
//! | [`catalog`] | the configurations of an account's streams, with indexes |
//! | [`consumer_config`] | defaults and checks of a consumer's configuration |
//! | [`deletion`] | which deletions wait for their stream's servers |
//! | [`desired`] | the target of a move or scaling |
//! | [`extensions`] | the `ext.` keys in the metadata of streams and consumers |
//! | [`identity`] | what tells a stream or consumer from its successor of the same name |
//! | [`inbox_consumers`] | push consumers by the inbox that they deliver to |
//! | [`legacy`] | moves and scaling among servers before 2.15 |
//! | [`lifecycle`] | from when on this server carries out the table |
//! | [`meta_state`] | the table, with the leader's proposals |
//! | [`migration`] | the next step of a group's leader in a move or scaling |
//! | [`moves`] | requests to move and scale streams |
//! | [`offline`] | streams that this server cannot run |
//! | [`peers`] | known servers, with their limits and usage |
//! | [`placement`] | which servers get a stream |
//! | [`planner`] | the inputs of the meta leader's decisions |
//! | [`failure_detector`] | which servers are alive, and reach each other |
//! | [`reconcile`] | the meta leader's part in a move or scaling |
//! | [`stream_config`] | defaults and checks of a stream's configuration |
//! | [`table`] | the table of all assignments |
//! | [`loads`] | what it assigns to each server |
//! | [`table_size`] | the limits of its size |

pub mod assignment;
pub mod balance;
pub mod bounds;
pub mod catalog;
pub mod consumer_config;
pub mod deletion;
pub mod desired;
pub mod extensions;
pub mod failure_detector;
pub mod identity;
pub mod inbox_consumers;
pub mod legacy;
pub mod lifecycle;
pub mod loads;
pub mod meta_state;
pub mod migration;
pub mod moves;
pub mod offline;
pub mod peers;
pub mod placement;
pub mod planner;
pub mod reconcile;
pub mod stream_config;
pub mod table;
pub mod table_size;
