//! JetStream with each release that may share a cluster with this server. The stories are in
//! `conformance/cases/faults/`, beside the clients and checks that they use.

use crate::Cx;
use crate::cases::faults::two_builds::{
    leaders_on_either_side, replicated_streams, rolling_replacement,
};

crate::cases! {
    "",
    cluster jetstream_replicated_streams_with_2_12_8 => [],
    cluster jetstream_replicated_streams_with_2_14_6 => [],
    cluster jetstream_replicated_streams_with_2_15_1 => [],
    cluster jetstream_leaders_on_either_side_with_2_12_8 => [],
    cluster jetstream_leaders_on_either_side_with_2_14_6 => [],
    cluster jetstream_leaders_on_either_side_with_2_15_1 => [],
    cluster jetstream_rolling_replacement_with_2_12_8 => [],
    cluster jetstream_rolling_replacement_with_2_14_6 => [],
    cluster jetstream_rolling_replacement_with_2_15_1 => [],
}

async fn jetstream_replicated_streams_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "2.7");
    replicated_streams(&cx, "2.12.8").await;
}

async fn jetstream_replicated_streams_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "2.7");
    replicated_streams(&cx, "2.14.6").await;
}

async fn jetstream_replicated_streams_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "2.7");
    replicated_streams(&cx, "2.15.1").await;
}

async fn jetstream_leaders_on_either_side_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "8.4");
    leaders_on_either_side(&cx, "2.12.8").await;
}

async fn jetstream_leaders_on_either_side_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "8.4");
    leaders_on_either_side(&cx, "2.14.6").await;
}

async fn jetstream_leaders_on_either_side_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "8.4");
    leaders_on_either_side(&cx, "2.15.1").await;
}

async fn jetstream_rolling_replacement_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "8.1");
    rolling_replacement(&cx, "2.12.8").await;
}

async fn jetstream_rolling_replacement_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "8.1");
    rolling_replacement(&cx, "2.14.6").await;
}

async fn jetstream_rolling_replacement_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "8.1");
    rolling_replacement(&cx, "2.15.1").await;
}
