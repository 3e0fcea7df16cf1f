//! Upstream passes messages between goroutines in an `ipQueue`. This server has no such container.

crate::cases! {
    "server/ipqueue_test.go",
    not_applicable "TestIPQueueBasic" => "unit test of a private Go container that this server does not have",
    not_applicable "TestIPQueuePush" => "unit test of a private Go container that this server does not have",
    not_applicable "TestIPQueuePushMany" => "unit test of a private Go container that this server does not have",
    not_applicable "TestIPQueuePop" => "unit test of a private Go container that this server does not have",
    not_applicable "TestIPQueuePopOne" => "unit test of a private Go container that this server does not have",
    not_applicable "TestIPQueueMultiProducers" => "unit test of a private Go container that this server does not have",
    not_applicable "TestIPQueueRecycle" => "unit test of a private Go container that this server does not have",
    not_applicable "TestIPQueueDrain" => "unit test of a private Go container that this server does not have",
    not_applicable "TestIPQueueSizeCalculation" => "unit test of a private Go container that this server does not have",
    not_applicable "TestIPQueueSizeCalculationWithLimits" => "unit test of a private Go container that this server does not have",
}
