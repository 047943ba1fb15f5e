"""Rulesets as input for tc: what each rule becomes, and that only peers are touched."""

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.nemesis.linux import tc
from splitbrain.nemesis.target import HEALTHY, LinkRule, Ruleset

PEERS = {"n1": "10.0.0.1", "n2": "10.0.0.2", "n3": "10.0.0.3"}


def leaf_of(rule):
    """The options of the leaf that n1 gets towards n2."""
    text = tc.leaves(Ruleset({("n1", "n2"): rule}), "n1", PEERS, "eth0", {})
    (line,) = [line for line in text.splitlines() if line.startswith("qdisc") and " 5b:10 " in line]
    return re.sub("^handle [0-9a-f]+: ", "", line.partition(" 5b:10 ")[2])


@pytest.mark.parametrize(
    ("rule", "leaf"),
    [
        (LinkRule(), "pfifo limit 10000"),
        (LinkRule(rate_kbit=64), "pfifo limit 10000"),
        (LinkRule(blocked=True), "blackhole"),
        (LinkRule(blocked=True, delay_ms=5, loss=0.5), "blackhole"),
        (LinkRule(delay_ms=50), "netem limit 100000 delay 50ms 0ms corrupt 0%"),
        (LinkRule(delay_ms=50, jitter_ms=10), "netem limit 100000 delay 55ms 5ms corrupt 0%"),
        (LinkRule(jitter_ms=0.5), "netem limit 100000 delay 0.25ms 0.25ms corrupt 0%"),
        (LinkRule(loss=0.25), "netem limit 100000 delay 0ms 0ms loss 25% corrupt 0%"),
        (
            LinkRule(delay_ms=1, loss=0.001, reorder=0.125, corrupt=1),
            "netem limit 100000 delay 1ms 0ms loss 0.1% reorder 12.5% corrupt 100%",
        ),
    ],
)
def test_leaves(rule, leaf):
    assert leaf_of(rule) == leaf


def test_a_rate_is_the_rate_of_the_class():
    text = tc.leaves(Ruleset({("n1", "n2"): LinkRule(rate_kbit=64.5)}), "n1", PEERS, "eth0", {})
    assert "class replace dev eth0 parent 5b: classid 5b:10 htb rate 64500bit quantum 60000" in text
    assert "class replace dev eth0 parent 5b: classid 5b:11 htb rate 10gbit quantum 60000" in text


def test_a_rate_beyond_that_of_healthy_links_is_none():
    text = tc.leaves(Ruleset({("n1", "n2"): LinkRule(rate_kbit=1e300)}), "n1", PEERS, "eth0", {})
    assert "classid 5b:10 htb rate 10gbit " in text


def test_a_rate_is_never_refused_for_being_small():
    text = tc.leaves(Ruleset({("n1", "n2"): LinkRule(rate_kbit=1e-9)}), "n1", PEERS, "eth0", {})
    assert "htb rate 8bit " in text


def test_rules_of_others_and_what_arrives_here_are_not_this_nodes_business():
    rules = Ruleset({("n2", "n1"): LinkRule(blocked=True), ("n2", "n3"): LinkRule(delay_ms=5)})
    assert tc.leaves(rules, "n1", PEERS, "eth0", {}) == tc.leaves(HEALTHY, "n1", PEERS, "eth0", {})


def test_the_filters_match_each_peer_and_nothing_else():
    icmp = "filter add dev veth7 parent 5b: protocol ipv6 prio 2 u32 match ip6 protocol 58 0xff"
    assert tc.filters("n2", {**PEERS, "n4": "fd00::4"}, "veth7") == (
        "filter del dev veth7 parent 5b:\n"
        f"{icmp} match u8 135 0xff at 40 flowid 5b:\n"
        f"{icmp} match u8 136 0xff at 40 flowid 5b:\n"
        "filter add dev veth7 parent 5b: protocol ip prio 1 u32 match ip dst 10.0.0.1/32 flowid 5b:10\n"
        "filter add dev veth7 parent 5b: protocol ip prio 1 u32 match ip dst 10.0.0.3/32 flowid 5b:11\n"
        "filter add dev veth7 parent 5b: protocol ipv6 prio 2 u32 match ip6 dst fd00::4/128 flowid 5b:12\n"
    )


def test_class_numbers_are_hexadecimal():
    many = {f"n{number}": f"10.0.0.{number}" for number in range(1, 30)}
    text = tc.filters("n1", many, "eth0")
    assert "dst 10.0.0.11/32 flowid 5b:19\n" in text
    assert "dst 10.0.0.12/32 flowid 5b:1a\n" in text


@settings(deadline=None)
@given(
    st.lists(st.tuples(st.sampled_from("abcde"), st.sampled_from("abcde")), max_size=8, unique=True),
    st.builds(
        LinkRule,
        blocked=st.booleans(),
        delay_ms=st.floats(0, 500),
        jitter_ms=st.floats(0, 500),
        loss=st.floats(0, 1),
        rate_kbit=st.floats(0, 1e6),
    ),
)
def test_every_ruleset_writes_the_whole_tree(links, rule):
    """Each class and each leaf exactly once, whatever the rules: nothing an earlier state left survives."""
    peers = {name: f"10.0.0.{number}" for number, name in enumerate("abcde", 1)}
    text = tc.leaves(Ruleset(dict.fromkeys(links, rule)), "a", peers, "eth0", {})
    classes = re.findall(r"^class replace .* classid (5b:\w+) ", text, re.MULTILINE)
    leaves = re.findall(r"^qdisc replace .* parent (5b:\w+) ", text, re.MULTILINE)
    assert classes == leaves == ["5b:10", "5b:11", "5b:12", "5b:13"]
    assert not re.search(r"nan|inf|e[+-]\d", text), "tc reads plain numbers only"


def test_a_device_that_has_the_tree_gets_only_what_has_changed():
    rules = Ruleset({("n1", "n2"): LinkRule(blocked=True)})
    assert (
        tc.changed_leaves(HEALTHY, rules, "n1", PEERS, "eth0", {})
        == "qdisc replace dev eth0 parent 5b:10 blackhole\n"
    )


@pytest.mark.parametrize(
    ("rule", "leaf"),
    [
        (LinkRule(), "handle 1110: netem limit 100000 delay 0ms 0ms corrupt 0%"),
        (LinkRule(corrupt=0.5), "handle 1110: netem limit 100000 delay 0ms 0ms corrupt 50%"),
        (LinkRule(jitter_ms=2), "handle 1010: netem limit 100000 delay 1ms 1ms corrupt 0%"),
        (LinkRule(blocked=True), "blackhole"),
    ],
)
def test_a_netem_is_replaced_only_by_a_cut_or_for_another_distribution(rule, leaf):
    text = tc.leaves(Ruleset({("n1", "n2"): rule}), "n1", PEERS, "eth0", {"5b:10": "1110:"})
    assert f"parent 5b:10 {leaf}\n" in text


def test_only_our_own_root_is_removed():
    qdiscs = [tc.Qdisc("htb", "eth0", "5b:"), tc.Qdisc("htb", "eth1", "7:"), tc.Qdisc("htb", "eth2", "5b:")]
    assert tc.removal(qdiscs, ["eth0", "eth1"]) == "qdisc del dev eth0 root\n"
    assert tc.heal_script("eth0").startswith("if tc qdisc show dev eth0 root | grep -q 'qdisc htb 5b: root'")
