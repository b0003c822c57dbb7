# Tests when each alert fires and when it must not: in a rollout, for a single node, after a restart or a short burst. The `job` of a series that must
# not fire an alert begins with "fine". `make test` runs these tests with promtool.
rule_files: [../helm/tickwire/files/alerts.yaml]
evaluation_interval: 30s

tests:
  - name: the recorded lag is the 99th percentile, and 0 without deliveries
    interval: 30s
    input_series:
      - series: tickwire_delivery_lag_seconds_bucket{pod="a", le="0.1"}
        values: 0+98x10
      - series: tickwire_delivery_lag_seconds_bucket{pod="a", le="0.2"}
        values: 0+100x10
      - series: tickwire_delivery_lag_seconds_bucket{pod="a", le="+Inf"}
        values: 0+100x10
      - series: tickwire_delivery_lag_seconds_count{pod="a"}
        values: 0+100x10
      - series: tickwire_delivery_lag_seconds_bucket{pod="idle", le="0.1"}
        values: 7x10
      - series: tickwire_delivery_lag_seconds_bucket{pod="idle", le="+Inf"}
        values: 7x10
      - series: tickwire_delivery_lag_seconds_count{pod="idle"}
        values: 7x10
    promql_expr_test:
      - expr: round(tickwire:delivery_lag_seconds:p99, 0.001)
        eval_time: 5m
        exp_samples:
          - labels: '{pod="a"}'
            value: 0.15
          - labels: '{pod="idle"}'
            value: 0

  - name: Unavailable fires if no node is ready
    interval: 30s
    input_series:
      - series: tickwire_ready{job="t", instance="a"}
        values: 1x10 0x20
      - series: tickwire_ready{job="t", instance="b"}
        values: 1x10 0x20
      # All nodes are gone, and their targets, too.
      - series: tickwire_ready{job="gone", instance="a"}
        values: 1x10 stale
      # Two clusters with the same name in different Kubernetes clusters. Only one of them is unavailable.
      - series: tickwire_ready{cluster="west", job="twin", instance="a"}
        values: 1x10 0x20
      - series: tickwire_ready{cluster="east", job="twin", instance="a"}
        values: 1x30
      # A single node that restarts, and a rollout in which one node replaces the other.
      - series: tickwire_ready{job="fine-lone", instance="a"}
        values: 1x10 0 stale _ 1x20
      - series: tickwire_ready{job="fine-rollout", instance="old"}
        values: 1x10 0x2 stale
      - series: tickwire_ready{job="fine-rollout", instance="new"}
        values: _x9 1x30
    alert_rule_test:
      - alertname: TickwireUnavailable
        eval_time: 6m
        exp_alerts: []
      - alertname: TickwireUnavailable
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, job: t}
            exp_annotations:
              summary: No Tickwire node of t is ready
              description: New clients cannot connect.
              runbook: Not ready
          - exp_labels: {severity: critical, job: gone}
            exp_annotations:
              summary: No Tickwire node of gone is ready
              description: New clients cannot connect.
              runbook: Not ready
          - exp_labels: {severity: critical, cluster: west, job: twin}
            exp_annotations:
              summary: No Tickwire node of twin is ready
              description: New clients cannot connect.
              runbook: Not ready

  - name: Unavailable fires while there are targets, even pods that never worked, and for an hour after the last target is gone
    interval: 1m
    input_series:
      - series: tickwire_ready{job="t", instance="a"}
        values: 1x10 stale
      - series: tickwire_build_info{job="t", instance="a", version="1"}
        values: 1x10 stale
      - series: up{job="t", instance="a"}
        values: 1x10 0 stale
      - series: up{job="t", instance="b"}
        values: _x11 0x300
      - series: tickwire_ready{job="fine-removed", instance="a"}
        values: 1x10 stale
      - series: tickwire_build_info{job="fine-removed", instance="a", version="1"}
        values: 1x10 stale
      - series: up{job="fine-removed", instance="a"}
        values: 1x10 stale
      # A different program.
      - series: up{job="fine-other", instance="a"}
        values: 0x300
    alert_rule_test:
      - alertname: TickwireUnavailable
        eval_time: 4h
        exp_alerts:
          - exp_labels: {severity: critical, job: t}
            exp_annotations:
              summary: No Tickwire node of t is ready
              description: New clients cannot connect.
              runbook: Not ready

  - name: NodeDown fires if the target of a node stops responding, or if its replacement never responds
    interval: 30s
    input_series:
      - series: up{job="t", instance="b"}
        values: _x11 0x20
      - series: up{job="t", instance="a"}
        values: 1x10 0x20
      - series: tickwire_build_info{job="t", instance="a", version="1"}
        values: 1x10 stale
      # The target of a different program, a restart, and a pod that disappeared together with its target.
      - series: up{job="fine-other", instance="a"}
        values: 0x30
      - series: up{job="fine", instance="restarted"}
        values: 1x10 0x2 1x20
      - series: tickwire_build_info{job="fine", instance="restarted", version="1"}
        values: 1x10 stale _ 1x20
      - series: up{job="fine", instance="replaced"}
        values: 1x10 0 stale
      - series: tickwire_build_info{job="fine", instance="replaced", version="1"}
        values: 1x10 stale
    alert_rule_test:
      - alertname: TickwireNodeDown
        eval_time: 6m
        exp_alerts: []
      - alertname: TickwireNodeDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a does not respond
              description: Prometheus could not scrape it for three minutes. The node has stopped, hangs, or is not reachable over the network.
              runbook: A node dies, hangs or is cut off
          - exp_labels: {severity: warning, job: t, instance: b}
            exp_annotations:
              summary: Tickwire node b does not respond
              description: Prometheus could not scrape it for three minutes. The node has stopped, hangs, or is not reachable over the network.
              runbook: A node dies, hangs or is cut off

  - name: NodeRestarts fires if a node restarts repeatedly, but not in rollouts
    interval: 30s
    input_series:
      - series: process_start_time_seconds{job="t", instance="a"}
        values: 100x4 stale 250x3 _ 400x3 stale _ 550x40
      - series: tickwire_build_info{job="t", instance="a", version="1"}
        values: 1x4 stale 1x3 _ 1x3 stale _ 1x40
      # A different program.
      - series: process_start_time_seconds{job="fine-other", instance="a"}
        values: 100x4 250x4 400x4 550x40
      # Two rollouts that restart the same node, and three that replace pods.
      - series: process_start_time_seconds{job="fine-machines", instance="a"}
        values: 100x4 stale 250x9 stale 550x40
      - series: tickwire_build_info{job="fine-machines", instance="a", version="1"}
        values: 1x4 stale 1x9 stale 1x40
      - series: process_start_time_seconds{job="fine-pods", instance="pod-1"}
        values: 100x4 stale
      - series: process_start_time_seconds{job="fine-pods", instance="pod-2"}
        values: _x4 220x4 stale
      - series: process_start_time_seconds{job="fine-pods", instance="pod-3"}
        values: _x8 340x4 stale
      - series: process_start_time_seconds{job="fine-pods", instance="pod-4"}
        values: _x12 460x40
      - series: tickwire_build_info{job="fine-pods", instance="pod-4", version="1"}
        values: _x12 1x40
    alert_rule_test:
      - alertname: TickwireNodeRestarts
        eval_time: 5m30s
        exp_alerts: []
      - alertname: TickwireNodeRestarts
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a restarts repeatedly
              description: It restarted 3 times in 30 minutes. Its clients had to reconnect each time.
              runbook: A node dies, hangs or is cut off

  - name: NotReady fires unless the node is draining, however long that takes
    interval: 30s
    input_series:
      - series: tickwire_ready{job="t", instance="a"}
        values: 1x4 0x20
      - series: tickwire_draining{job="t", instance="a"}
        values: 0x30
      - series: tickwire_ready{job="fine", instance="draining"}
        values: 1x4 0x20
      - series: tickwire_draining{job="fine", instance="draining"}
        values: 0x4 1x20
      - series: tickwire_ready{job="fine", instance="starting"}
        values: 0x2 1x30
      - series: tickwire_draining{job="fine", instance="starting"}
        values: 0x30
    alert_rule_test:
      - alertname: TickwireNotReady
        eval_time: 1m
        exp_alerts: []
      - alertname: TickwireNotReady
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a is not ready
              description: The load balancer sends it no new clients, although it is not draining. /readyz?verbose on its admin port shows the reason.
              runbook: Not ready

  - name: PeersMissing fires if there are fewer nodes than expected, or if a node sees fewer than Prometheus
    interval: 30s
    input_series:
      - series: tickwire_cluster_members{job="expecting", instance="a", state="ready"}
        values: 2x30
      - series: tickwire_cluster_members{job="expecting", instance="a", state="missing"}
        values: 0x4 1x30
      # Three nodes. One of them sees only two members, itself included.
      - series: tickwire_cluster_members{job="split", instance="a", state="ready"}
        values: 3x4 2x30
      - series: tickwire_cluster_members{job="split", instance="a", state="draining"}
        values: 0x30
      - series: tickwire_cluster_members{job="split", instance="b", state="ready"}
        values: 3x30
      - series: tickwire_cluster_members{job="split", instance="c", state="ready"}
        values: 3x30
      - series: tickwire_discovery_addresses{job="split", instance="a"}
        values: 3x30
      - series: tickwire_discovery_addresses{job="split", instance="b"}
        values: 3x30
      - series: tickwire_discovery_addresses{job="split", instance="c"}
        values: 3x30
      # Two nodes without clustering.
      - series: tickwire_cluster_members{job="fine-lone", instance="a", state="ready"}
        values: 1x30
      - series: tickwire_cluster_members{job="fine-lone", instance="b", state="ready"}
        values: 1x30
      # A rollout: the old node is still scraped while the new one no longer sees it.
      - series: tickwire_cluster_members{job="fine-rollout", instance="new", state="ready"}
        values: _x8 2 1x30
      - series: tickwire_discovery_addresses{job="fine-rollout", instance="new"}
        values: _x8 2x30
      - series: tickwire_cluster_members{job="fine-rollout", instance="old", state="ready"}
        values: 1x8 2x4 stale
      - series: tickwire_discovery_addresses{job="fine-rollout", instance="old"}
        values: 1x12 stale
      - series: tickwire_cluster_members{job="fine-restart", instance="a", state="missing"}
        values: 0x4 1x4 0 1x4 0x20
    alert_rule_test:
      - alertname: TickwirePeersMissing
        eval_time: 3m
        exp_alerts: []
      - alertname: TickwirePeersMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: expecting}
            exp_annotations:
              summary: Nodes of expecting cannot see all other nodes
              description: At least one node sees fewer members than cluster.expect, or fewer than Prometheus scrapes.
              runbook: Nodes are missing
          - exp_labels: {severity: warning, job: split}
            exp_annotations:
              summary: Nodes of split cannot see all other nodes
              description: At least one node sees fewer members than cluster.expect, or fewer than Prometheus scrapes.
              runbook: Nodes are missing

  - name: NodeAlone does not fire while the last other node leaves, or while all others are down
    interval: 30s
    input_series:
      - series: tickwire_cluster_alone{job="t", instance="a"}
        values: 0x4 1x20
      - series: tickwire_cluster_alone{job="t", instance="b"}
        values: 0x30
      - series: tickwire_cluster_alone{job="fine-maintenance", instance="a"}
        values: 0x4 1x30
      - series: tickwire_cluster_alone{job="fine-maintenance", instance="b"}
        values: 0x4 stale
      - series: tickwire_cluster_alone{job="fine", instance="last"}
        values: 0x4 1x2 0x20
      - series: tickwire_cluster_alone{job="fine", instance="lone"}
        values: 0x30
    alert_rule_test:
      - alertname: TickwireNodeAlone
        eval_time: 3m
        exp_alerts: []
      - alertname: TickwireNodeAlone
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a sees no other nodes
              description: The cluster has other nodes. Clients of this node miss all quotes and messages that are published on them.
              runbook: A node is alone

  - name: LinkDown fires while the peer is alive
    interval: 30s
    input_series:
      - series: tickwire_mesh_link_up{job="t", instance="a", peer="b"}
        values: 1x4 0x20
      # The peer crashed. Other nodes notice that within moments, and the series ends.
      - series: tickwire_mesh_link_up{job="fine", instance="a", peer="crashed"}
        values: 1x4 0 stale
    alert_rule_test:
      - alertname: TickwireLinkDown
        eval_time: 2m30s
        exp_alerts: []
      - alertname: TickwireLinkDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a, peer: b}
            exp_annotations:
              summary: No link from a to b, which is alive
              description: Gossip or another node reports that the peer is alive, but this node cannot send messages to it.
              runbook: A link is down

  - name: OwnersMissing does not fire while other nodes take over the symbols of a crashed node
    interval: 30s
    input_series:
      - series: tickwire_symbols_unreachable{job="t", instance="a"}
        values: 0x4 12x20
      - series: tickwire_symbols_unreachable{job="fine", instance="b"}
        values: 0x4 12 0x20
    alert_rule_test:
      - alertname: TickwireOwnersMissing
        eval_time: 2m30s
        exp_alerts: []
      - alertname: TickwireOwnersMissing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, instance: a}
            exp_annotations:
              summary: Clients of a see 12 stale symbols
              description: The nodes that own these symbols do not respond to this node.
              runbook: Owners are missing

  - name: GossipRejected does not fire for a few datagrams from a node with the old secret
    interval: 30s
    input_series:
      - series: tickwire_gossip_rejected_total{job="t", instance="a", reason="secret"}
        values: 0+15x60
      - series: tickwire_gossip_rejected_total{job="t", instance="b", reason="secret"}
        values: 0+15x60
      - series: tickwire_gossip_rejected_total{job="fine-rollout", instance="a", reason="secret"}
        values: 0x4 0+15x6 90x50
    alert_rule_test:
      - alertname: TickwireGossipRejected
        eval_time: 6m
        exp_alerts: []
      - alertname: TickwireGossipRejected
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, reason: secret}
            exp_annotations:
              summary: Nodes of t reject gossip (secret)
              description: They reject 1 datagrams per second.
              runbook: Gossip is rejected

  - name: LagHigh does not fire for a moment in a rollout, when many clients connect at once
    interval: 30s
    input_series:
      - series: tickwire_delivery_lag_seconds_bucket{job="t", instance="a", le="0.5"}
        values: 0+0x40
      - series: tickwire_delivery_lag_seconds_bucket{job="t", instance="a", le="1"}
        values: 0+100x40
      - series: tickwire_delivery_lag_seconds_bucket{job="t", instance="a", le="+Inf"}
        values: 0+100x40
      - series: tickwire_delivery_lag_seconds_bucket{job="fine", instance="burst", le="0.1"}
        values: 0+100x8 800x2 900+100x40
      - series: tickwire_delivery_lag_seconds_bucket{job="fine", instance="burst", le="1"}
        values: 0+100x8 900 1000 1100+100x40
      - series: tickwire_delivery_lag_seconds_bucket{job="fine", instance="burst", le="+Inf"}
        values: 0+100x8 900 1000 1100+100x40
    alert_rule_test:
      - alertname: TickwireLagHigh
        eval_time: 5m
        exp_alerts: []
      - alertname: TickwireLagHigh
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: Clients of a get updates late
              description: One percent of the updates take longer than 995ms.
              runbook: Updates are late

  - name: FeedStale fires if no node receives the feed
    interval: 30s
    input_series:
      - series: tickwire_feed_last_message_age_seconds{job="t", instance="a", feed="venue"}
        values: 0x4 30+30x20
      - series: tickwire_feed_last_message_age_seconds{job="t", instance="b", feed="venue"}
        values: 0x4 30+30x20
      # One node still receives the feed. It reconnects after the daily disconnect of the venue.
      - series: tickwire_feed_last_message_age_seconds{job="fine", instance="a", feed="half"}
        values: 0x4 30+30x20
      - series: tickwire_feed_last_message_age_seconds{job="fine", instance="b", feed="half"}
        values: 0x4 30 60 0x20
      # All markets are closed. A node without symbols does not count as closed.
      - series: tickwire_symbols{job="fine-closed", instance="a"}
        values: 20x40
      - series: tickwire_symbols_closed{job="fine-closed", instance="a"}
        values: 20x40
      - series: tickwire_feed_last_message_age_seconds{job="fine-closed", instance="a", feed="venue"}
        values: 900x40
      - series: tickwire_symbols{job="t", instance="a"}
        values: 0x40
      - series: tickwire_symbols_closed{job="t", instance="a"}
        values: 0x40
      # The feed was removed from the configuration.
      - series: tickwire_feed_last_message_age_seconds{job="fine", instance="a", feed="removed"}
        values: 90 NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN
    alert_rule_test:
      - alertname: TickwireFeedStale
        eval_time: 3m30s
        exp_alerts: []
      - alertname: TickwireFeedStale
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, feed: venue}
            exp_annotations:
              summary: Feed venue is silent
              description: No node of t has received a quote from it for 3m 0s.
              runbook: A feed is silent

  - name: FeedLate fires if no node gets the feed in time, and FeedSubscriptionsFailing ignores quiet symbols
    interval: 30s
    input_series:
      - series: tickwire_feed_delay_seconds{job="t", instance="a", feed="venue"}
        values: 0x2 30x40
      - series: tickwire_feed_delay_seconds{job="fine", instance="a", feed="venue"}
        values: 30x40
      - series: tickwire_feed_delay_seconds{job="fine", instance="b", feed="venue"}
        values: 0x40
      - series: tickwire_feed_subscriptions{job="t", instance="a", feed="venue", state="refused"}
        values: 2x40
      - series: tickwire_feed_subscriptions{job="fine", instance="a", feed="venue", state="requested"}
        values: 2x40
    alert_rule_test:
      - alertname: TickwireFeedLate
        eval_time: 2m
        exp_alerts: []
      - alertname: TickwireFeedLate
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, feed: venue}
            exp_annotations:
              summary: Feed venue is late
              description: Its slowest subscription in t is 30s behind the venue.
              runbook: A feed is late
      - alertname: TickwireFeedSubscriptionsFailing
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireFeedSubscriptionsFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, feed: venue}
            exp_annotations:
              summary: Subscriptions of feed venue fail
              description: The venue refuses some subscriptions of t, or has stopped serving them.
              runbook: Subscriptions of a feed fail

  - name: MarketSilent fires if no node receives quotes, but not before the first quote
    interval: 30s
    input_series:
      - series: tickwire_symbols{job="t", instance="a"}
        values: 20x40
      - series: tickwire_symbols_live{job="t", instance="a"}
        values: 20x4 0x40
      - series: tickwire_symbols{job="t", instance="b"}
        values: 20x40
      - series: tickwire_symbols_live{job="t", instance="b"}
        values: 20x4 0x40
      - series: tickwire_symbols{job="fine", instance="a"}
        values: 20x40
      - series: tickwire_symbols_live{job="fine", instance="a"}
        values: 0x40
      - series: tickwire_symbols{job="fine", instance="b"}
        values: 20x40
      - series: tickwire_symbols_live{job="fine", instance="b"}
        values: 1x40
      - series: tickwire_symbols{job="fine-closed", instance="a"}
        values: 20x40
      - series: tickwire_symbols_closed{job="fine-closed", instance="a"}
        values: 20x40
      - series: tickwire_symbols_live{job="fine-closed", instance="a"}
        values: 0x40
      - series: tickwire_symbols_closed{job="t", instance="a"}
        values: 20x40
      - series: tickwire_symbols{job="fine-new", instance="a"}
        values: 0x40
      - series: tickwire_symbols_live{job="fine-new", instance="a"}
        values: 0x40
    alert_rule_test:
      - alertname: TickwireMarketSilent
        eval_time: 6m
        exp_alerts: []
      - alertname: TickwireMarketSilent
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t}
            exp_annotations:
              summary: All symbols of t are stale
              description: No quotes arrive. Publishers have stopped or cannot connect, or a market without a calendar is closed.
              runbook: A symbol is stale

  - name: PublishersRefused fires above one percent of the quotes, but not for a single burst
    interval: 30s
    input_series:
      - series: tickwire_quotes_rejected_total{job="t", instance="a", reason="busy"}
        values: 0+60x60
      - series: tickwire_quotes_ingested_total{job="t", instance="a"}
        values: 0+3000x60
      - series: tickwire_quotes_rejected_total{job="fine-few", instance="a", reason="busy"}
        values: 0+15x60
      - series: tickwire_quotes_ingested_total{job="fine-few", instance="a"}
        values: 0+3000x60
      - series: tickwire_quotes_rejected_total{job="fine-burst", instance="a", reason="busy"}
        values: 0x10 9000x50
      - series: tickwire_quotes_ingested_total{job="fine-burst", instance="a"}
        values: 0+3000x60
      - series: tickwire_quotes_rejected_total{job="fine-late", instance="a", reason="out_of_order"}
        values: 0+60x60
      - series: tickwire_quotes_ingested_total{job="fine-late", instance="a"}
        values: 0+3000x60
    alert_rule_test:
      - alertname: TickwirePublishersRefused
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwirePublishersRefused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t}
            exp_annotations:
              summary: Publishers to t are refused because queues are full
              description: 2 quotes per second are refused. Publishers must send them again, or they are lost.
              runbook: Publishers get 429, gRPC publishers slow down

  - name: QueueBacklog does not fire for a burst, or for a recording that waits for its queue
    interval: 30s
    input_series:
      - series: tickwire_queue_depth{job="t", instance="a", queue="worker_inbox"}
        values: 0x4 900x20
      - series: tickwire_queue_capacity{job="t", instance="a", queue="worker_inbox"}
        values: 1000x30
      - series: tickwire_queue_depth{job="fine", instance="a", queue="bars"}
        values: 0x4 1000x2 0x20
      - series: tickwire_queue_capacity{job="fine", instance="a", queue="bars"}
        values: 1000x30
      - series: tickwire_queue_depth{job="fine", instance="a", queue="feed:replay"}
        values: 8x30
      - series: tickwire_queue_capacity{job="fine", instance="a", queue="feed:replay"}
        values: 8x30
    alert_rule_test:
      - alertname: TickwireQueueBacklog
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireQueueBacklog
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a, queue: worker_inbox}
            exp_annotations:
              summary: Queue worker_inbox of a is 90% full
              description: The queue fills faster than it is emptied. When it is full, publishers are refused or messages are lost.
              runbook: A queue is full

  - name: SlowConsumers fires for many clients, but not for a single one that always reconnects
    interval: 30s
    input_series:
      - series: tickwire_disconnects_total{job="t", instance="a", reason="slow_consumer"}
        values: 0+3x60
      - series: tickwire_disconnects_total{job="t", instance="a", reason="shutdown"}
        values: 0+1000x60
      - series: tickwire_connections{job="t", instance="a"}
        values: 2000x60
      # A single client that never reads and always reconnects.
      - series: tickwire_disconnects_total{job="fine-one", instance="a", reason="write_timeout"}
        values: 0+0.86x60
      - series: tickwire_connections{job="fine-one", instance="a"}
        values: 20x60
      # A rollout closes all sockets, but with a different reason.
      - series: tickwire_disconnects_total{job="fine-rollout", instance="a", reason="shutdown"}
        values: 0+1000x60
      - series: tickwire_disconnects_total{job="fine-rollout", instance="a", reason="slow_consumer"}
        values: 0x60
      - series: tickwire_connections{job="fine-rollout", instance="a"}
        values: 2000x60
    alert_rule_test:
      - alertname: TickwireSlowConsumers
        eval_time: 5m
        exp_alerts: []
      - alertname: TickwireSlowConsumers
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: t}
            exp_annotations:
              summary: Many clients of t are disconnected because they read too slowly
              description: 60 sockets were closed in ten minutes because their clients did not read fast enough.
              runbook: Clients are told `slow_consumer`, or updates are merged

  - name: ClientsLate fires for a tenth of the clients of a node, but not for two
    interval: 30s
    input_series:
      - series: tickwire_clients_late{job="t", instance="a", transport="socket"}
        values: 6x20
      - series: tickwire_clients_late{job="t", instance="a", transport="grpc"}
        values: 5x20
      - series: tickwire_connections{job="t", instance="a"}
        values: 100x20
      - series: tickwire_clients_late{job="fine", instance="b", transport="sse"}
        values: 11x20
      - series: tickwire_connections{job="fine", instance="b"}
        values: 100x20
      - series: tickwire_streams{job="fine", instance="b", transport="sse"}
        values: 20x20
      - series: tickwire_clients_late{job="fine", instance="c", transport="socket"}
        values: 2x20
      - series: tickwire_connections{job="fine", instance="c"}
        values: 2x20
    alert_rule_test:
      - alertname: TickwireClientsLate
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireClientsLate
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: Many clients of a are late
              description: Data waits for two seconds or more for 11 sockets, streams and watchlists.
              runbook: Updates are late

  - name: MemoryHigh does not fire for a short peak in a rollout
    interval: 30s
    input_series:
      - series: tickwire_memory_used_bytes{job="t", instance="a"}
        values: 850x40
      - series: tickwire_memory_limit_bytes{job="t", instance="a"}
        values: 1000x40
      - series: tickwire_memory_used_bytes{job="fine", instance="b"}
        values: 500x4 900x6 500x30
      - series: tickwire_memory_limit_bytes{job="fine", instance="b"}
        values: 1000x40
    alert_rule_test:
      - alertname: TickwireMemoryHigh
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireMemoryHigh
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a uses 85% of its memory
              description: At 100 %, the system kills the process, and all its clients reconnect at once.
              runbook: Memory grows

  - name: MemoryLeak fires if memory grows for an hour without a reason
    interval: 1m
    input_series:
      - series: tickwire_memory_part_bytes{job="t", instance="a", part="other"}
        values: 100000000+2000000x120
      - series: tickwire_connections{job="t", instance="a"}
        values: 1000x120
      - series: tickwire_symbols{job="t", instance="a"}
        values: 40x120
      - series: tickwire_rooms{job="t", instance="a"}
        values: 1x120
      # Here, clients come.
      - series: tickwire_memory_part_bytes{job="fine", instance="a", part="other"}
        values: 100000000+2000000x120
      - series: tickwire_connections{job="fine", instance="a"}
        values: 1000+100x120
      - series: tickwire_symbols{job="fine", instance="a"}
        values: 40x120
      - series: tickwire_rooms{job="fine", instance="a"}
        values: 1x120
    alert_rule_test:
      - alertname: TickwireMemoryLeak
        eval_time: 70m
        exp_alerts: []
      - alertname: TickwireMemoryLeak
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: The memory of Tickwire node a grows, but not its sockets, symbols or rooms
              description: The node needs 114.4MiB more than an hour ago, without bars, rooms and replay buffers. This can be a leak.
              runbook: Memory grows

  - name: ClientsRefused fires if many clients are refused for a long time
    interval: 30s
    input_series:
      - series: tickwire_refused_total{job="t", instance="a", reason="connections_per_address"}
        values: 0+60x60
      - series: tickwire_connections{job="t", instance="a"}
        values: 900x60
      # A short burst, a few clients that keep retrying, and the same rate as above with more clients.
      - series: tickwire_refused_total{job="fine-burst", instance="a", reason="accepts_per_address"}
        values: 0x10 5000x50
      - series: tickwire_connections{job="fine-burst", instance="a"}
        values: 900x60
      - series: tickwire_refused_total{job="fine", instance="a", reason="origin_not_allowed"}
        values: 0+15x60
      - series: tickwire_connections{job="fine", instance="a"}
        values: 0x60
      - series: tickwire_refused_total{job="fine-large", instance="a", reason="connections_per_address"}
        values: 0+60x60
      - series: tickwire_connections{job="fine-large", instance="a"}
        values: 2000x60
      - series: tickwire_refused_total{job="fine-idle", instance="a", reason="keep_alive_timeout"}
        values: 0+600x60
      - series: tickwire_connections{job="fine-idle", instance="a"}
        values: 900x60
    alert_rule_test:
      - alertname: TickwireClientsRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, reason: connections_per_address}
            exp_annotations:
              summary: Clients of t are refused (connections_per_address)
              description: 2 connections or requests per second are refused.
              runbook: Clients are refused at the door

  - name: ReloadFailed fires until a reload succeeds
    interval: 1m
    input_series:
      - series: tickwire_config_last_reload_successful{job="t", instance="a"}
        values: 1x5 0x20
      - series: tickwire_config_last_reload_successful{job="fine", instance="mended"}
        values: 1x5 0x3 1x20
    alert_rule_test:
      - alertname: TickwireReloadFailed
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a could not load its new configuration
              description: The node keeps the previous configuration, but could not restart with the new one.
              runbook: A configuration is not taken

  - name: StoreDown fires for a store that fails all the time, and StoreLagHigh for a slow one
    interval: 30s
    input_series:
      - series: tickwire_store_up{job="t", instance="down"}
        values: 1x4 0x40
      - series: tickwire_store_lag_seconds{job="t", instance="down"}
        values: 0x4 20+30x40
      - series: tickwire_store_up{job="t", instance="slow"}
        values: 1x50
      - series: tickwire_store_lag_seconds{job="t", instance="slow"}
        values: 0x4 15x40
      # It works now and then, so only the lag shows the problem.
      - series: tickwire_store_up{job="t", instance="unsteady"}
        values: 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1
      - series: tickwire_store_lag_seconds{job="t", instance="unsteady"}
        values: 0x4 12x40
      # The database restarts. Its values are then saved within seconds.
      - series: tickwire_store_up{job="fine", instance="restarted"}
        values: 1x4 0x6 1x40
      - series: tickwire_store_lag_seconds{job="fine", instance="restarted"}
        values: 0x4 20+30x6 0x40
    alert_rule_test:
      - alertname: TickwireStoreDown
        eval_time: 6m
        exp_alerts: []
      - alertname: TickwireStoreDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: down}
            exp_annotations:
              summary: The store of Tickwire node down does not work
              description: Clients are not affected. But a restart of all nodes would lose the values that are not saved.
              runbook: The store is down
      - alertname: TickwireStoreLagHigh
        eval_time: 6m
        exp_alerts: []
      - alertname: TickwireStoreLagHigh
        eval_time: 8m
        exp_alerts: &late
          - exp_labels: {severity: warning, job: t, instance: slow}
            exp_annotations:
              summary: Tickwire node slow saves its values late
              description: The oldest value has been waiting for 15s. The store is too slow, or fails again and again.
              runbook: Values are saved late
          - exp_labels: {severity: warning, job: t, instance: unsteady}
            exp_annotations:
              summary: Tickwire node unsteady saves its values late
              description: The oldest value has been waiting for 12s. The store is too slow, or fails again and again.
              runbook: Values are saved late
      - alertname: TickwireStoreLagHigh
        eval_time: 15m
        exp_alerts: *late

  - name: StoreFull fires from 80 % of store.bytes
    interval: 30s
    input_series:
      - series: tickwire_store_bytes{job="t", instance="a"}
        values: 70x8 90x20
      - series: tickwire_store_bytes_max{job="t", instance="a"}
        values: 100x28
      - series: tickwire_store_bytes{job="fine", instance="a"}
        values: 75x28
      - series: tickwire_store_bytes_max{job="fine", instance="a"}
        values: 100x28
    alert_rule_test:
      - alertname: TickwireStoreFull
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireStoreFull
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: The store of Tickwire node a has reached 90% of store.bytes
              description: At 100 %, no further bars and messages of rooms are saved.
              runbook: The store is nearly full

  - name: StoreDiskLow follows the disk, whatever the size of the data is
    interval: 1m
    input_series:
      - series: tickwire_store_disk_free_bytes{job="t", instance="a"}
        values: 30x4 15x10
      - series: tickwire_store_disk_bytes{job="t", instance="a"}
        values: 100x15
      - series: tickwire_store_disk_free_bytes{job="fine", instance="a"}
        values: 1e11x15
      - series: tickwire_store_disk_bytes{job="fine", instance="a"}
        values: 1e12x15
    alert_rule_test:
      - alertname: TickwireStoreDiskLow
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireStoreDiskLow
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: The disk of the store of Tickwire node a is nearly full
              description: The node stops saving bars when 5 % of the disk is left, or 256 MiB on a large disk.
              runbook: The store is nearly full

  - name: StoreFillingUp fires hours ahead for steady growth, but not after an import
    interval: 1m
    input_series:
      - series: tickwire_store_disk_free_bytes{job="disk", instance="a"}
        values: 700-1x60
      - series: tickwire_store_disk_bytes{job="disk", instance="a"}
        values: 1000x60
      - series: tickwire_store_bytes{job="disk", instance="a"}
        values: 10x60
      - series: tickwire_store_bytes{job="limit", instance="a"}
        values: 400+1x60
      - series: tickwire_store_bytes_max{job="limit", instance="a"}
        values: 1000x60
      - series: tickwire_store_disk_free_bytes{job="fine-import", instance="a"}
        values: 900x16 600x44
      - series: tickwire_store_disk_bytes{job="fine-import", instance="a"}
        values: 1000x60
      - series: tickwire_store_bytes{job="fine-import", instance="a"}
        values: 100x16 300x44
      - series: tickwire_store_bytes_max{job="fine-import", instance="a"}
        values: 750x60
      - series: tickwire_store_bytes{job="fine-slow", instance="a"}
        values: 100+0.5x60
      - series: tickwire_store_bytes_max{job="fine-slow", instance="a"}
        values: 1000x60
    alert_rule_test:
      - alertname: TickwireStoreFillingUp
        eval_time: 20m
        exp_alerts: []
      - alertname: TickwireStoreFillingUp
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: disk, instance: a}
            exp_annotations:
              summary: The store of Tickwire node a will be full within 12 hours
              description: At the rate of the last hour, it will reach its size limit or fill its disk, and stop saving bars.
              runbook: The store is nearly full
          - exp_labels: {severity: warning, job: limit, instance: a}
            exp_annotations:
              summary: The store of Tickwire node a will be full within 12 hours
              description: At the rate of the last hour, it will reach its size limit or fill its disk, and stop saving bars.
              runbook: The store is nearly full

  - name: HistoryAtRisk fires for lasting faults, but not in a rollout
    interval: 1m
    input_series:
      - series: tickwire_history_fault{job="t", instance="a", reason="store_full"}
        values: 1x10 0x10
      - series: tickwire_history_fault{job="t", instance="a", reason="directory_absent"}
        values: 1x20
      - series: tickwire_history_fault{job="fine", instance="a", reason="directory_absent"}
        values: 1x10 0x10
      - series: tickwire_history_fault{job="fine", instance="a", reason="store_behind"}
        values: 1x2 0x18
    alert_rule_test:
      - alertname: TickwireHistoryAtRisk
        eval_time: 2m
        exp_alerts: []
      - alertname: TickwireHistoryAtRisk
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, reason: store_full}
            exp_annotations:
              summary: Bars are missing or at risk in Tickwire (store_full)
              description: Live prices are not affected. The line "history" of /readyz?verbose shows the details.
              runbook: History is missing or at risk
      - alertname: TickwireHistoryAtRisk
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, reason: directory_absent}
            exp_annotations:
              summary: Bars are missing or at risk in Tickwire (directory_absent)
              description: Live prices are not affected. The line "history" of /readyz?verbose shows the details.
              runbook: History is missing or at risk

  - name: MqttDropped fires for messages that clients should have got
    interval: 30s
    input_series:
      - series: tickwire_mqtt_dropped_total{job="t", instance="a", reason="queue_full"}
        values: 0+30x50
      - series: tickwire_mqtt_dropped_total{job="t", instance="a", reason="offline"}
        values: 0+30x50
      - series: tickwire_mqtt_dropped_total{job="fine", instance="a", reason="queue_full"}
        values: 0+1x50
    alert_rule_test:
      - alertname: TickwireMqttDropped
        eval_time: 8m
        exp_alerts: []
      - alertname: TickwireMqttDropped
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a, reason: queue_full}
            exp_annotations:
              summary: Tickwire node a drops MQTT messages (queue_full)
              description: The node drops 1 messages per second.
              runbook: MQTT messages are dropped

  - name: CoapObserversLost fires for a large share of the clients, but not for sleeping devices
    interval: 30s
    input_series:
      - series: tickwire_coap_gone_total{job="t", instance="a", reason="no_ack"}
        values: 0+3x50
      - series: tickwire_coap_clients{job="t", instance="a"}
        values: 100x50
      - series: tickwire_coap_gone_total{job="fine-large", instance="a", reason="no_ack"}
        values: 0+3x50
      - series: tickwire_coap_clients{job="fine-large", instance="a"}
        values: 10000x50
      - series: tickwire_coap_gone_total{job="fine-sleeping", instance="a", reason="silent"}
        values: 0+30x50
      - series: tickwire_coap_clients{job="fine-sleeping", instance="a"}
        values: 100x50
    alert_rule_test:
      - alertname: TickwireCoapObserversLost
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireCoapObserversLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: t}
            exp_annotations:
              summary: Many CoAP observers of t do not respond
              description: 60 were lost in ten minutes. They get no messages or commands until they send a request.
              runbook: CoAP observers vanish

  - name: CoapDropped fires for messages that observers should have got
    interval: 30s
    input_series:
      - series: tickwire_coap_dropped_total{job="t", instance="a", reason="blocks_unread"}
        values: 0+30x50
      - series: tickwire_coap_dropped_total{job="fine", instance="a", reason="not_observed"}
        values: 0+30x50
      - series: tickwire_coap_dropped_total{job="fine", instance="a", reason="send_failed"}
        values: 0+1x50
    alert_rule_test:
      - alertname: TickwireCoapDropped
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireCoapDropped
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a, reason: blocks_unread}
            exp_annotations:
              summary: Tickwire node a drops CoAP messages (blocks_unread)
              description: The node drops 1 messages per second.
              runbook: CoAP messages are dropped

  - name: CoapRefused fires for failing handshakes and logins, but not for scanners or a few of many devices
    interval: 30s
    input_series:
      - series: tickwire_refused_total{job="t", instance="a", reason="coap_handshake"}
        values: 0+30x50
      - series: tickwire_refused_total{job="t", instance="a", reason="coap_unauthorized"}
        values: 0+60x50
      - series: tickwire_coap_clients{job="t", instance="a"}
        values: 0x50
      - series: tickwire_refused_total{job="fine-scanned", instance="a", reason="coap_malformed"}
        values: 0+300x50
      - series: tickwire_coap_clients{job="fine-scanned", instance="a"}
        values: 0x50
      - series: tickwire_refused_total{job="fine-large", instance="a", reason="coap_handshake"}
        values: 0+30x50
      - series: tickwire_coap_clients{job="fine-large", instance="a"}
        values: 100000x50
    alert_rule_test:
      - alertname: TickwireCoapRefused
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireCoapRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, reason: coap_handshake}
            exp_annotations:
              summary: CoAP clients of t are refused (coap_handshake)
              description: 1 handshakes, logins or requests per second are refused.
              runbook: CoAP clients are refused
          - exp_labels: {severity: warning, job: t, reason: coap_unauthorized}
            exp_annotations:
              summary: CoAP clients of t are refused (coap_unauthorized)
              description: 2 handshakes, logins or requests per second are refused.
              runbook: CoAP clients are refused

  - name: CoapFull fires for a lasting limit, but not for a drain
    interval: 30s
    input_series:
      - series: tickwire_refused_total{job="t", instance="a", reason="coap_busy"}
        values: 0+30x50
      - series: tickwire_coap_dropped_total{job="t", instance="b", reason="transfers_full"}
        values: 0+30x50
      - series: tickwire_refused_total{job="fine", instance="a", reason="coap_busy"}
        values: 0x30 5000x20
    alert_rule_test:
      - alertname: TickwireCoapFull
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireCoapFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a, reason: coap_busy}
            exp_annotations:
              summary: Tickwire node a has reached a limit of CoAP (coap_busy)
              description: The node refuses or forgets 1 clients, requests or transfers per second.
              runbook: A table of CoAP is full
          - exp_labels: {severity: warning, job: t, instance: b, reason: transfers_full}
            exp_annotations:
              summary: Tickwire node b has reached a limit of CoAP (transfers_full)
              description: The node refuses or forgets 1 clients, requests or transfers per second.
              runbook: A table of CoAP is full

  - name: ScriptFailing does not count refusals
    interval: 1m
    input_series:
      - series: tickwire_logic_calls_total{job="t", instance="a", script="words", version="3f2a9c1e", hook="message", outcome="ok"}
        values: 0+60x20
      - series: tickwire_logic_calls_total{job="t", instance="a", script="words", version="3f2a9c1e", hook="message", outcome="failed"}
        values: 0+20x20
      - series: tickwire_logic_calls_total{job="fine", instance="a", script="plans", version="77aa00bb", hook="join", outcome="refused"}
        values: 0+60x20
    alert_rule_test:
      - alertname: TickwireScriptFailing
        eval_time: 4m
        exp_alerts: []
      - alertname: TickwireScriptFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, script: words, version: 3f2a9c1e}
            exp_annotations:
              summary: Tickwire's script words@3f2a9c1e fails
              description: 25% of its calls fail or do not run.
              runbook: A script fails

  - name: ScriptWithdrawn fires for a quarter of an hour, also for a new series
    interval: 1m
    input_series:
      - series: tickwire_logic_withdrawals_total{job="t", instance="a", script="words", version="3f2a9c1e"}
        values: _x20 1x30
      - series: tickwire_logic_withdrawals_total{job="fine", instance="a", script="words", version="77aa00bb"}
        values: 0x50
    alert_rule_test:
      - alertname: TickwireScriptWithdrawn
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, script: words, version: 3f2a9c1e}
            exp_annotations:
              summary: Tickwire has withdrawn the script words@3f2a9c1e
              description: This version failed too often, so the previous version is running again.
              runbook: A script fails
      - alertname: TickwireScriptWithdrawn
        eval_time: 40m
        exp_alerts: []

  - name: ClientsRefused leaves CoAP to its own alerts
    interval: 30s
    input_series:
      - series: tickwire_refused_total{job="fine", instance="a", reason="coap_not_found"}
        values: 0+300x50
      - series: tickwire_connections{job="fine", instance="a"}
        values: 0x50
    alert_rule_test:
      - alertname: TickwireClientsRefused
        eval_time: 20m
        exp_alerts: []

  - name: StoreWarning fires as long as the store reports a reason
    interval: 30s
    input_series:
      - series: tickwire_store_warnings{job="t", instance="a"}
        values: 0x4 1x10 0x10
      - series: tickwire_store_warnings{job="fine", instance="a"}
        values: 0x30
    alert_rule_test:
      - alertname: TickwireStoreWarning
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: The store of Tickwire node a has lost values, or can lose some
              description: /readyz?verbose on the admin port of the node and its log show the reason.
              runbook: The store can lose values
      - alertname: TickwireStoreWarning
        eval_time: 9m
        exp_alerts: []

  - name: CertificateExpiry fires a week before a certificate expires, or when a quarter of its lifetime is left
    interval: 1m
    input_series:
      # The clock of promtool starts at 0. These certificates are valid for 90 days and expire in six and in eight days.
      - series: tickwire_tls_certificate_expiry_timestamp_seconds{job="t", instance="a"}
        values: 518400x60
      - series: tickwire_tls_certificate_lifetime_seconds{job="t", instance="a"}
        values: 7776000x60
      - series: tickwire_mesh_certificate_expiry_timestamp_seconds{job="t", instance="a"}
        values: 518400x60
      - series: tickwire_mesh_certificate_lifetime_seconds{job="t", instance="a"}
        values: 7776000x60
      - series: tickwire_tls_certificate_expiry_timestamp_seconds{job="fine", instance="b"}
        values: 691200x60
      - series: tickwire_tls_certificate_lifetime_seconds{job="fine", instance="b"}
        values: 7776000x60
      - series: tickwire_mesh_certificate_expiry_timestamp_seconds{job="fine", instance="b"}
        values: 691200x60
      - series: tickwire_mesh_certificate_lifetime_seconds{job="fine", instance="b"}
        values: 7776000x60
      # This certificate is valid for only six days and expires in three.
      - series: tickwire_tls_certificate_expiry_timestamp_seconds{job="fine-short", instance="c"}
        values: 259200x60
      - series: tickwire_tls_certificate_lifetime_seconds{job="fine-short", instance="c"}
        values: 518400x60
    alert_rule_test:
      - alertname: TickwireCertificateExpiry
        eval_time: 10m
        exp_alerts: []
      - alertname: TickwireCertificateExpiry
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, certificate: public, job: t, instance: a}
            exp_annotations:
              summary: The TLS certificate of a expires in 5d 23h 40m 0s
              description: Clients will then refuse to connect. Renew the files of listen.tls.
              runbook: TLS
          - exp_labels: {severity: warning, certificate: mesh, job: t, instance: a}
            exp_annotations:
              summary: The mesh certificate of a expires in 5d 23h 40m 0s
              description: Nodes will then be unable to connect to each other, and the cluster splits. Renew the files of cluster.tls.
              runbook: TLS

  - name: Panic fires for the first panic, but not for a restart
    interval: 30s
    input_series:
      - series: tickwire_panics_total{job="t", instance="a"}
        values: 0x10 1x30
      - series: tickwire_panics_total{job="fine", instance="restarted"}
        values: 3x10 0x30
    alert_rule_test:
      - alertname: TickwirePanic
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a has caught a panic
              description: Every panic is a bug in the server. The node keeps running; its log shows what was lost.
              runbook: A panic

  - name: SourceDown fires, but not for a short outage or for other feeds
    interval: 1m
    input_series:
      - series: tickwire_feed_up{job="t", instance="a", feed="fx"}
        values: 0x20
      - series: tickwire_feed_partitions{job="t", instance="a", feed="fx"}
        values: 0x20
      - series: tickwire_feed_up{job="fine", instance="b", feed="fx"}
        values: 0x3 1x17
      - series: tickwire_feed_partitions{job="fine", instance="b", feed="fx"}
        values: 2x20
      - series: tickwire_feed_up{job="fine", instance="b", feed="ended-replay"}
        values: 0x20
    alert_rule_test:
      - alertname: TickwireSourceDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, instance: a, feed: fx}
            exp_annotations:
              summary: Tickwire node a cannot read the feed fx
              description: The message broker is down, refuses the node, or lacks the topic. `tickwire observe streams` shows the error.
              runbook: A source does not read

  - name: SourceBlocked fires, but not for one failed attempt
    interval: 1m
    input_series:
      - series: tickwire_feed_partitions_blocked{job="t", instance="a", feed="fx"}
        values: 1x20
      - series: tickwire_feed_partitions_blocked{job="fine", instance="b", feed="fx"}
        values: 0x8 1 0x10
    alert_rule_test:
      - alertname: TickwireSourceBlocked
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, instance: a, feed: fx}
            exp_annotations:
              summary: The feed fx of Tickwire node a cannot store a dead letter
              description: The partition with the bad record waits until it is stored.
              runbook: A source does not read

  - name: SourceBehind fires above a minute
    interval: 1m
    input_series:
      - series: tickwire_feed_lag_seconds{job="t", instance="a", feed="fx"}
        values: 120x20
      - series: tickwire_feed_lag_seconds{job="fine", instance="b", feed="fx"}
        values: 59x20
    alert_rule_test:
      - alertname: TickwireSourceBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a, feed: fx}
            exp_annotations:
              summary: The feed fx of Tickwire node a is behind
              description: The feed reads records that are 2m 0s old. Clients get old prices, marked as stale.
              runbook: A source is behind

  - name: DeadLetters fires for the first one, but not for a restart
    interval: 1m
    input_series:
      - series: tickwire_feed_dead_letters_total{job="t", instance="a", feed="fx", code="malformed"}
        values: 0x5 1x15
      - series: tickwire_feed_dead_letters_total{job="fine", instance="b", feed="fx", code="malformed"}
        values: 3x5 0x15
    alert_rule_test:
      - alertname: TickwireDeadLetters
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, feed: fx}
            exp_annotations:
              summary: The feed fx has bad records
              description: The records are in the feed's dead letters, each with a code and its offset.
              runbook: Records or rows are refused

  - name: SinkBlocked fires, but not for one failed attempt
    interval: 1m
    input_series:
      - series: tickwire_sink_blocked{job="t", instance="a", sink="db"}
        values: 1x20
      - series: tickwire_sink_blocked{job="fine", instance="b", sink="db"}
        values: 0x8 1 0x10
    alert_rule_test:
      - alertname: TickwireSinkBlocked
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, instance: a, sink: db}
            exp_annotations:
              summary: The sink db of Tickwire node a needs an operator
              description: The sink's receiver refuses the login, the address or all rows. `tickwire observe streams` shows the error.
              runbook: A sink does not send

  - name: SinkBehind fires above five minutes
    interval: 1m
    input_series:
      - series: tickwire_sink_lag_seconds{job="t", instance="a", sink="db"}
        values: 600x20
      - series: tickwire_sink_lag_seconds{job="fine", instance="b", sink="db"}
        values: 299x20
    alert_rule_test:
      - alertname: TickwireSinkBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a, sink: db}
            exp_annotations:
              summary: The sink db of Tickwire node a is behind
              description: The sink's oldest row has been waiting for 10m 0s. Rows are lost when they expire in the tick log.
              runbook: A sink does not send

  - name: RowsRefused fires for the first row, but not for a restart
    interval: 1m
    input_series:
      - series: tickwire_sink_refused_rows_total{job="t", instance="a", sink="db"}
        values: 0x5 1x15
      - series: tickwire_sink_refused_rows_total{job="fine", instance="b", sink="db"}
        values: 3x5 0x15
    alert_rule_test:
      - alertname: TickwireRowsRefused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a, sink: db}
            exp_annotations:
              summary: The receiver of the sink db has refused rows
              description: The refused rows are in the tick log's directory on a.
              runbook: Records or rows are refused

  - name: TickLogFailing fires, but not for one failed write
    interval: 1m
    input_series:
      - series: tickwire_tick_log_failing{job="t", instance="a"}
        values: 1x20
      - series: tickwire_tick_log_failing{job="fine", instance="b"}
        values: 0x9 1 0x10
    alert_rule_test:
      - alertname: TickwireTickLogFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a cannot write its tick log
              description: The disk is full or has failed. The node drops ticks or refuses quotes, as tick_log.when_full says.
              runbook: Ticks are lost

  - name: DelayedDataFrozen fires once for each node, but not for a backlog that passes
    interval: 1m
    input_series:
      - series: tickwire_delayed_lag_seconds{job="t", instance="a", delay="900"}
        values: 0 60+60x10
      - series: tickwire_delayed_lag_seconds{job="t", instance="a", delay="600"}
        values: 0 40x10
      - series: tickwire_delayed_lag_seconds{job="fine", instance="b", delay="900"}
        values: 30x3 90 90 0x5
    alert_rule_test:
      - alertname: TickwireDelayedDataFrozen
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a does not publish its delayed ticks
              description: The next tick has been due for 5m 0s, so delayed copies stand still. Live prices are not affected.
              runbook: Delayed data stands still

  - name: TicksLost fires once for each node, but not for a restart
    interval: 1m
    input_series:
      - series: tickwire_tick_log_lost_total{job="t", instance="a", reason="disk"}
        values: 0x5 9x15
      - series: tickwire_sink_lost_total{job="t", instance="a", sink="db", cause="dropped"}
        values: 0x5 9x15
      - series: tickwire_sink_lost_total{job="t", instance="c", sink="db", cause="expired"}
        values: 0x5 9x15
      - series: tickwire_feed_expired_total{job="t", instance="d", feed="fx"}
        values: 0x5 9x15
      - series: tickwire_sink_lost_total{job="fine", instance="b", sink="db", cause="expired"}
        values: 9x5 0x15
    alert_rule_test:
      - alertname: TickwireTicksLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: Tickwire node a has lost ticks
              description: The node's tick log or a sink has a gap, or a message broker has removed records before they were read. The node's log shows the cause.
              runbook: Ticks are lost
          - exp_labels: {severity: warning, job: t, instance: c}
            exp_annotations:
              summary: Tickwire node c has lost ticks
              description: The node's tick log or a sink has a gap, or a message broker has removed records before they were read. The node's log shows the cause.
              runbook: Ticks are lost
          - exp_labels: {severity: warning, job: t, instance: d}
            exp_annotations:
              summary: Tickwire node d has lost ticks
              description: The node's tick log or a sink has a gap, or a message broker has removed records before they were read. The node's log shows the cause.
              runbook: Ticks are lost

  - name: SiteSilent fires after five minutes without a link on any node, but not for a takeover, a short cut or a removed key
    interval: 1m
    input_series:
      - series: tickwire_site_links{job="t", instance="a", site="paris"}
        values: 1x3 0x16
      - series: tickwire_site_links{job="t", instance="b", site="paris"}
        values: 0x20
      - series: tickwire_site_links{job="t", instance="b", site="lyon"}
        values: 1x20
      - series: tickwire_site_links{job="fine-takeover", instance="c", site="paris"}
        values: 1x3 0x16
      - series: tickwire_site_links{job="fine-takeover", instance="d", site="paris"}
        values: 0x3 1x16
      - series: tickwire_site_links{job="fine-short-cut", instance="e", site="paris"}
        values: 1x6 0x3 1x9
      - series: tickwire_site_links{job="fine-removed", instance="f", site="paris"}
        values: 0x3 stale
    alert_rule_test:
      - alertname: TickwireSiteSilent
        eval_time: 8m
        exp_alerts: []
      - alertname: TickwireSiteSilent
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: t, site: paris}
            exp_annotations:
              summary: The edge location paris has no link to t
              description: Its edge nodes are down, cut off or refused. Its clients see stale values, and the messages of its devices wait.
              runbook: A site is silent

  - name: EdgeQueueFull fires above four fifths, but not for a short peak
    interval: 1m
    input_series:
      - series: tickwire_edge_queue_fill_ratio{job="t", instance="a"}
        values: 0.9x20
      - series: tickwire_edge_queue_fill_ratio{job="fine", instance="b"}
        values: 0.79x20
      - series: tickwire_edge_queue_fill_ratio{job="fine-peak", instance="c"}
        values: 0x9 0.9 0x9
    alert_rule_test:
      - alertname: TickwireEdgeQueueFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a}
            exp_annotations:
              summary: The queue of the edge node a is 90% full
              description: At 100 %, it drops its oldest messages or refuses new ones, as edge.when_full says.
              runbook: The queue of a site fills up

  - name: EdgeMessagesLost fires for the first message, but not for sent ones or a restart
    interval: 1m
    input_series:
      - series: tickwire_edge_messages_total{job="t", instance="a", outcome="dropped"}
        values: 0x5 1x15
      - series: tickwire_edge_messages_total{job="t", instance="a", outcome="refused"}
        values: 0x5 1x15
      - series: tickwire_edge_messages_total{job="t", instance="a", outcome="refused_by_core"}
        values: 0x5 1x15
      - series: tickwire_edge_messages_total{job="fine", instance="b", outcome="sent"}
        values: 0+100x20
      - series: tickwire_edge_messages_total{job="fine", instance="b", outcome="dropped"}
        values: 3x5 0x15
    alert_rule_test:
      - alertname: TickwireEdgeMessagesLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: t, instance: a, outcome: dropped}
            exp_annotations:
              summary: Messages of the edge node a do not reach the core cluster (dropped)
              description: The edge node's queue has dropped or refused the messages, or the core cluster has refused them. The node's log shows the cause.
              runbook: Messages of a site are lost
          - exp_labels: {severity: warning, job: t, instance: a, outcome: refused}
            exp_annotations:
              summary: Messages of the edge node a do not reach the core cluster (refused)
              description: The edge node's queue has dropped or refused the messages, or the core cluster has refused them. The node's log shows the cause.
              runbook: Messages of a site are lost
          - exp_labels: {severity: warning, job: t, instance: a, outcome: refused_by_core}
            exp_annotations:
              summary: Messages of the edge node a do not reach the core cluster (refused_by_core)
              description: The edge node's queue has dropped or refused the messages, or the core cluster has refused them. The node's log shows the cause.
              runbook: Messages of a site are lost
