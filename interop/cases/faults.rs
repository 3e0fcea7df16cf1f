//! Each story of `mishaps.rs` and `rolling.rs` with each supported release of upstream.

use super::mishaps::{
    every_mix_of_three_and_five, killed_servers, lame_ducks, partitions, slow_consumers,
};
use super::rolling::rolling_replacement;
use crate::Cx;

crate::cases! {
    "test/cluster_test.go",
    cluster every_mix_of_three_and_five_with_2_10_26 => [],
    cluster every_mix_of_three_and_five_with_2_11_11 => [],
    cluster every_mix_of_three_and_five_with_2_12_8 => [],
    cluster every_mix_of_three_and_five_with_2_14_6 => [],
    cluster every_mix_of_three_and_five_with_2_15_1 => [],
    cluster killed_servers_with_2_10_26 => [],
    cluster killed_servers_with_2_11_11 => [],
    cluster killed_servers_with_2_12_8 => [],
    cluster killed_servers_with_2_14_6 => [],
    cluster killed_servers_with_2_15_1 => [],
    cluster partitions_with_2_10_26 => [],
    cluster partitions_with_2_11_11 => [],
    cluster partitions_with_2_12_8 => [],
    cluster partitions_with_2_14_6 => [],
    cluster partitions_with_2_15_1 => [],
    cluster slow_consumers_with_2_10_26 => [],
    cluster slow_consumers_with_2_11_11 => [],
    cluster slow_consumers_with_2_12_8 => [],
    cluster slow_consumers_with_2_14_6 => [],
    cluster slow_consumers_with_2_15_1 => [],
    cluster lame_ducks_with_2_10_26 => [],
    cluster lame_ducks_with_2_11_11 => [],
    cluster lame_ducks_with_2_12_8 => [],
    cluster lame_ducks_with_2_14_6 => [],
    cluster lame_ducks_with_2_15_1 => [],
    cluster rolling_replacement_with_2_10_26 => [],
    cluster rolling_replacement_with_2_11_11 => [],
    cluster rolling_replacement_with_2_12_8 => [],
    cluster rolling_replacement_with_2_14_6 => [],
    cluster rolling_replacement_with_2_15_1 => [],
}

async fn every_mix_of_three_and_five_with_2_10_26(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    every_mix_of_three_and_five(&cx, "2.10.26").await;
}

async fn every_mix_of_three_and_five_with_2_11_11(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    every_mix_of_three_and_five(&cx, "2.11.11").await;
}

async fn every_mix_of_three_and_five_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    every_mix_of_three_and_five(&cx, "2.12.8").await;
}

async fn every_mix_of_three_and_five_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    every_mix_of_three_and_five(&cx, "2.14.6").await;
}

async fn every_mix_of_three_and_five_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    every_mix_of_three_and_five(&cx, "2.15.1").await;
}

async fn killed_servers_with_2_10_26(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    killed_servers(&cx, "2.10.26").await;
}

async fn killed_servers_with_2_11_11(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    killed_servers(&cx, "2.11.11").await;
}

async fn killed_servers_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    killed_servers(&cx, "2.12.8").await;
}

async fn killed_servers_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    killed_servers(&cx, "2.14.6").await;
}

async fn killed_servers_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    killed_servers(&cx, "2.15.1").await;
}

async fn partitions_with_2_10_26(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    partitions(&cx, "2.10.26").await;
}

async fn partitions_with_2_11_11(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    partitions(&cx, "2.11.11").await;
}

async fn partitions_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    partitions(&cx, "2.12.8").await;
}

async fn partitions_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    partitions(&cx, "2.14.6").await;
}

async fn partitions_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    partitions(&cx, "2.15.1").await;
}

async fn slow_consumers_with_2_10_26(cx: Cx) {
    crate::exercises!("config_keys", "top|max_pending");
    slow_consumers(&cx, "2.10.26").await;
}

async fn slow_consumers_with_2_11_11(cx: Cx) {
    crate::exercises!("config_keys", "top|max_pending");
    slow_consumers(&cx, "2.11.11").await;
}

async fn slow_consumers_with_2_12_8(cx: Cx) {
    crate::exercises!("config_keys", "top|max_pending");
    slow_consumers(&cx, "2.12.8").await;
}

async fn slow_consumers_with_2_14_6(cx: Cx) {
    crate::exercises!("config_keys", "top|max_pending");
    slow_consumers(&cx, "2.14.6").await;
}

async fn slow_consumers_with_2_15_1(cx: Cx) {
    crate::exercises!("config_keys", "top|max_pending");
    slow_consumers(&cx, "2.15.1").await;
}

async fn lame_ducks_with_2_10_26(cx: Cx) {
    crate::exercises!("config_keys", "top|lame_duck_grace_period");
    lame_ducks(&cx, "2.10.26").await;
}

async fn lame_ducks_with_2_11_11(cx: Cx) {
    crate::exercises!("config_keys", "top|lame_duck_grace_period");
    lame_ducks(&cx, "2.11.11").await;
}

async fn lame_ducks_with_2_12_8(cx: Cx) {
    crate::exercises!("config_keys", "top|lame_duck_grace_period");
    lame_ducks(&cx, "2.12.8").await;
}

async fn lame_ducks_with_2_14_6(cx: Cx) {
    crate::exercises!("config_keys", "top|lame_duck_grace_period");
    lame_ducks(&cx, "2.14.6").await;
}

async fn lame_ducks_with_2_15_1(cx: Cx) {
    crate::exercises!("config_keys", "top|lame_duck_grace_period");
    lame_ducks(&cx, "2.15.1").await;
}

async fn rolling_replacement_with_2_10_26(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    rolling_replacement(&cx, "2.10.26").await;
}

async fn rolling_replacement_with_2_11_11(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    rolling_replacement(&cx, "2.11.11").await;
}

async fn rolling_replacement_with_2_12_8(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    rolling_replacement(&cx, "2.12.8").await;
}

async fn rolling_replacement_with_2_14_6(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    rolling_replacement(&cx, "2.14.6").await;
}

async fn rolling_replacement_with_2_15_1(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    rolling_replacement(&cx, "2.15.1").await;
}
