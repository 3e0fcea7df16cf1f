//! Finding a stored message.

use super::scene::{add_stream, single, store};
use serde_json::json;

#[test]
fn a_message_is_found_by_time() {
    let Some((mut tab, _server, mut client)) = single("") else { return };
    add_stream(&mut client, "S", json!({}));
    store(&mut client, "s.a", "", "early");
    let time = client.api_ok("STREAM.MSG.GET.S", &json!({"seq": 1}))["message"]["time"].take();
    tab.until(&format!("Date.now() > Date.parse({time}) + 2"));
    store(&mut client, "s.a", "", "late");
    tab.go("streams/$G/S?tab=messages");
    let none: [u64; 0] = [];
    let day = tab.eval("new Date().toLocaleDateString('sv')");
    for (from, listed) in
        [(time.as_str().unwrap(), &[1][..]), (day.as_str().unwrap(), &[2, 1]), ("1h", &none)]
    {
        tab.fill("from", from);
        tab.click("Show");
        tab.lists(listed);
    }
    tab.fill("from", "noon");
    tab.click("Show");
    tab.see(".blank", "“noon” is no sequence, nor a time");
}

#[test]
fn a_search_for_text_pauses_and_can_be_stopped() {
    let Some((mut tab, _server, mut client)) = single("") else { return };
    add_stream(&mut client, "S", json!({"storage": "memory"}));
    store(&mut client, "s.a", "Order: needle-1\r\n", "x");
    store(&mut client, "s.needle", "", "x");
    client.send("PUB s.hay 3\r\nhay\r\n".repeat(10_000));
    store(&mut client, "s.a", "", "a Needle");
    tab.go("streams/$G/S?tab=messages");
    tab.fill("text", "needle");
    // A slow test could miss the button, so the page presses it once there is a message to show.
    tab.eval(
        "new MutationObserver((_, own) => { const stop = document.querySelector('footer button'); \
         if (stop && document.querySelector('td.clip')?.textContent === 'a Needle') { own.disconnect(); stop.click() } })\
         .observe(document.body, {childList: true, subtree: true})",
    );
    tab.click("Show");
    tab.see("footer a[href]", "Search on");
    assert!(!tab.text().contains("in 10,000 messages"));

    tab.click("Show");
    tab.see("footer", "1 found in 10,000 messages, back to sequence 4.");
    tab.lists(&[10_003]);
    tab.click("Search on");
    tab.see("footer", "2 found in 3 messages, back to the first.");
    tab.click("2");
    tab.act("Delete message", &[("confirm", "2")]);
    tab.lists(&[1]);
}
