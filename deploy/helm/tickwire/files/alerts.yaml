# A rule file for Prometheus. The chart wraps it in a PrometheusRule. docs/metrics.md explains how to load it. docs/runbook.md has a section for each
# alert, which the annotation `runbook` names. With `prometheusRule.runbookUrl`, the chart adds a link to it as `runbook_url`.
# deploy/monitoring/alerts.test.yaml tests when each alert fires and when it does not.
#
# The labels `cluster`, `namespace` and `job` together identify a Tickwire cluster, `instance` identifies a node. The rules also work if `namespace` is
# missing, as outside of Kubernetes, or `cluster`, as usual with a single Kubernetes cluster.
groups:
  # One group, because its rules are evaluated in order: the alerts then use the newest recorded values.
  - name: tickwire
    rules:
      # For each node, with all labels of its target, because autoscalers need them. Without deliveries the lag is 0, not NaN.
      - record: tickwire:delivery_lag_seconds:p99
        expr: |
          histogram_quantile(0.99, rate(tickwire_delivery_lag_seconds_bucket[2m])) >= 0
          or
          0 * rate(tickwire_delivery_lag_seconds_count[2m])
      - record: tickwire:memory_without_caches_bytes
        expr: sum without (part) (tickwire_memory_part_bytes{part=~"other|presence|program|sockets|startup|symbols|watchlists"})

      # No node is ready. The alert fires as long as the cluster has targets. If the targets are gone with their pods, perhaps on purpose, it ends after an hour.
      - alert: TickwireUnavailable
        expr: |
          group by (cluster, namespace, job) (
            last_over_time(tickwire_ready[1h])
            or
            up == 0 and on (cluster, namespace, job) last_over_time(tickwire_build_info[7d])
          )
          unless
          max by (cluster, namespace, job) (tickwire_ready) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: No Tickwire node of {{ $labels.job }} is ready
          description: New clients cannot connect.
          runbook: Not ready

      # Also fires for a pod that never worked, if it replaced one that did.
      - alert: TickwireNodeDown
        expr: up == 0 and on (cluster, namespace, job) last_over_time(tickwire_build_info[7d])
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} does not respond
          description: Prometheus could not scrape it for three minutes. The node has stopped, hangs, or is not reachable over the network.
          runbook: A node dies, hangs or is cut off

      # Each restart can be too short for TickwireNodeDown. A rollout restarts or replaces a node only once, so it does not fire.
      - alert: TickwireNodeRestarts
        expr: |
          changes(process_start_time_seconds[30m]) > 2
          and on (cluster, namespace, job, instance)
          last_over_time(tickwire_build_info[30m])
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} restarts repeatedly
          description: "It restarted {{ $value }} times in 30 minutes. Its clients had to reconnect each time."
          runbook: A node dies, hangs or is cut off

      # Excludes draining nodes, which are unready on purpose for up to `drain.deadline`.
      - alert: TickwireNotReady
        expr: tickwire_ready == 0 unless tickwire_draining == 1
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} is not ready
          description: The load balancer sends it no new clients, although it is not draining. /readyz?verbose on its admin port shows the reason.
          runbook: Not ready

      # There are fewer nodes than `cluster.expect`, or a node sees fewer nodes than Prometheus scrapes: then the cluster is split.
      - alert: TickwirePeersMissing
        expr: |
          max by (cluster, namespace, job) (tickwire_cluster_members{state="missing"}) > 0
          or
          count by (cluster, namespace, job) (tickwire_discovery_addresses)
            > min by (cluster, namespace, job) (sum without (state) (tickwire_cluster_members{state!="missing"}))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Nodes of {{ $labels.job }} cannot see all other nodes
          description: At least one node sees fewer members than cluster.expect, or fewer than Prometheus scrapes.
          runbook: Nodes are missing

      # Fires only if Prometheus can scrape another node. Otherwise the other nodes are down, and clients miss nothing.
      - alert: TickwireNodeAlone
        expr: |
          tickwire_cluster_alone == 1
          and on (cluster, namespace, job)
          count by (cluster, namespace, job) (tickwire_cluster_alone) > 1
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: Tickwire node {{ $labels.instance }} sees no other nodes
          description: The cluster has other nodes. Clients of this node miss all quotes and messages that are published on them.
          runbook: A node is alone

      - alert: TickwireLinkDown
        expr: tickwire_mesh_link_up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: No link from {{ $labels.instance }} to {{ $labels.peer }}, which is alive
          description: Gossip or another node reports that the peer is alive, but this node cannot send messages to it.
          runbook: A link is down

      # Normally, a failed owner is replaced within seconds.
      - alert: TickwireOwnersMissing
        expr: tickwire_symbols_unreachable > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Clients of {{ $labels.instance }} see {{ $value }} stale symbols
          description: The nodes that own these symbols do not respond to this node.
          runbook: Owners are missing

      # Rejected gossip is lost. It comes from a node with another secret, from another cluster, or from an unknown sender.
      - alert: TickwireGossipRejected
        expr: sum by (cluster, namespace, job, reason) (rate(tickwire_gossip_rejected_total[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Nodes of {{ $labels.job }} reject gossip ({{ $labels.reason }})
          description: "They reject {{ $value | humanize }} datagrams per second."
          runbook: Gossip is rejected

      - alert: TickwireLagHigh
        expr: tickwire:delivery_lag_seconds:p99 > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Clients of {{ $labels.instance }} get updates late
          description: One percent of the updates take longer than {{ $value | humanizeDuration }}.
          runbook: Updates are late

      # A few phones are always on a bad network.
      - alert: TickwireClientsLate
        expr: |
          sum without (transport) (tickwire_clients_late)
            > clamp_min(0.1 * sum without (transport) (tickwire_connections or tickwire_streams), 2)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Many clients of {{ $labels.instance }} are late
          description: Data waits for two seconds or more for {{ $value | humanize }} sockets, streams and watchlists.
          runbook: Updates are late

      # Clients miss nothing as long as one node receives the feed. A node on standby has no age.
      - alert: TickwireFeedStale
        expr: |
          min by (cluster, namespace, job, feed) (tickwire_feed_last_message_age_seconds) > 60
          unless on (cluster, namespace, job)
          (sum by (cluster, namespace, job) (tickwire_symbols_closed) > 0) >= sum by (cluster, namespace, job) (tickwire_symbols)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Feed {{ $labels.feed }} is silent
          description: No node of {{ $labels.job }} has received a quote from it for {{ $value | humanizeDuration }}.
          runbook: A feed is silent

      - alert: TickwireFeedLate
        expr: min by (cluster, namespace, job, feed) (tickwire_feed_delay_seconds) > 5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Feed {{ $labels.feed }} is late
          description: Its slowest subscription in {{ $labels.job }} is {{ $value | humanizeDuration }} behind the venue.
          runbook: A feed is late

      - alert: TickwireFeedSubscriptionsFailing
        expr: max by (cluster, namespace, job, feed) (tickwire_feed_subscriptions{state=~"refused|silent|broken"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Subscriptions of feed {{ $labels.feed }} fail
          description: The venue refuses some subscriptions of {{ $labels.job }}, or has stopped serving them.
          runbook: Subscriptions of a feed fail

      # All feeds and publishers are silent. If the market closes at night, that is normal: the runbook explains how to mute the alert.
      - alert: TickwireMarketSilent
        expr: |
          sum by (cluster, namespace, job) (tickwire_symbols_live) == 0
          and
          sum by (cluster, namespace, job) (tickwire_symbols) > 0
          unless on (cluster, namespace, job)
          (sum by (cluster, namespace, job) (tickwire_symbols_closed) > 0) >= sum by (cluster, namespace, job) (tickwire_symbols)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: All symbols of {{ $labels.job }} are stale
          description: No quotes arrive. Publishers have stopped or cannot connect, or a market without a calendar is closed.
          runbook: A symbol is stale

      # A queue that is full only for moments does not fire TickwireQueueBacklog, but publishers are refused each time. The limit is one percent of the quotes.
      - alert: TickwirePublishersRefused
        expr: |
          sum by (cluster, namespace, job) (rate(tickwire_quotes_rejected_total{reason="busy"}[5m]))
            > 0.01 * sum by (cluster, namespace, job) (rate(tickwire_quotes_ingested_total[5m]))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Publishers to {{ $labels.job }} are refused because queues are full
          description: "{{ $value | humanize }} quotes per second are refused. Publishers must send them again, or they are lost."
          runbook: Publishers get 429, gRPC publishers slow down

      # Excludes feed queues: a recording fills its queue and waits.
      - alert: TickwireQueueBacklog
        expr: avg_over_time(tickwire_queue_depth{queue!~"feed:.*"}[2m]) / tickwire_queue_capacity > 0.5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Queue {{ $labels.queue }} of {{ $labels.instance }} is {{ $value | humanizePercentage }} full
          description: The queue fills faster than it is emptied. When it is full, publishers are refused or messages are lost.
          runbook: A queue is full

      # A client that never reads reconnects and is disconnected 17 times in ten minutes. Two such clients do not fire the alert; one disconnect for every
      # hundred clients does.
      - alert: TickwireSlowConsumers
        expr: |
          sum by (cluster, namespace, job) (increase(tickwire_disconnects_total{reason=~"slow_consumer|write_timeout"}[10m]))
            > clamp_min(0.01 * sum by (cluster, namespace, job) (tickwire_connections), 50)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Many clients of {{ $labels.job }} are disconnected because they read too slowly
          description: "{{ $value | humanize }} sockets were closed in ten minutes because their clients did not read fast enough."
          runbook: Clients are told `slow_consumer`, or updates are merged

      # Limits are too low, or count all clients of a load balancer as one. Refused clients retry every 5 s, so the alert fires if more than one percent
      # of the clients, and more than five, are refused. Excludes connections that are closed because they are idle or slow. CoAP and the queue of a site have their own alerts.
      - alert: TickwireClientsRefused
        expr: |
          sum by (cluster, namespace, job, reason) (rate(tickwire_refused_total{reason!~"header_timeout|keep_alive_timeout|slow_reader|coap_.*|edge_queue_full"}[5m]))
            > on (cluster, namespace, job) group_left
          clamp_min(0.01 / 5 * sum by (cluster, namespace, job) (tickwire_connections), 1)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Clients of {{ $labels.job }} are refused ({{ $labels.reason }})
          description: "{{ $value | humanize }} connections or requests per second are refused."
          runbook: Clients are refused at the door

      - alert: TickwireReloadFailed
        expr: tickwire_config_last_reload_successful == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} could not load its new configuration
          description: The node keeps the previous configuration, but could not restart with the new one.
          runbook: A configuration is not taken

      - alert: TickwireMemoryHigh
        expr: tickwire_memory_used_bytes / tickwire_memory_limit_bytes > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory
          description: At 100 %, the system kills the process, and all its clients reconnect at once.
          runbook: Memory grows

      - alert: TickwireMemoryLeak
        expr: |
          tickwire:memory_without_caches_bytes - tickwire:memory_without_caches_bytes offset 1h > 64e6
            and tickwire:memory_without_caches_bytes > 1.25 * tickwire:memory_without_caches_bytes offset 1h
            and tickwire_connections <= 1.1 * tickwire_connections offset 1h
            and tickwire_symbols <= 1.1 * tickwire_symbols offset 1h
            and tickwire_rooms <= 1.1 * tickwire_rooms offset 1h
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The memory of Tickwire node {{ $labels.instance }} grows, but not its sockets, symbols or rooms
          description: The node needs {{ $value | humanize1024 }}B more than an hour ago, without bars, rooms and replay buffers. This can be a leak.
          runbook: Memory grows

      - alert: TickwireStoreDown
        expr: tickwire_store_up == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The store of Tickwire node {{ $labels.instance }} does not work
          description: Clients are not affected. But a restart of all nodes would lose the values that are not saved.
          runbook: The store is down

      # Excludes stores that did not work at all in this time: TickwireStoreDown fires for them.
      - alert: TickwireStoreLagHigh
        expr: |
          tickwire_store_lag_seconds > 10
          unless
          max_over_time(tickwire_store_up[5m]) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} saves its values late
          description: The oldest value has been waiting for {{ $value | humanizeDuration }}. The store is too slow, or fails again and again.
          runbook: Values are saved late

      - alert: TickwireStoreFull
        expr: tickwire_store_bytes / tickwire_store_bytes_max > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The store of Tickwire node {{ $labels.instance }} has reached {{ $value | humanizePercentage }} of store.bytes
          description: At 100 %, no further bars and messages of rooms are saved.
          runbook: The store is nearly full

      # The file is larger than its data, and other files can share the disk.
      - alert: TickwireStoreDiskLow
        expr: tickwire_store_disk_free_bytes < clamp_max(tickwire_store_disk_bytes / 5, 1024 * 1024 * 1024)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The disk of the store of Tickwire node {{ $labels.instance }} is nearly full
          description: The node stops saving bars when 5 % of the disk is left, or 256 MiB on a large disk.
          runbook: The store is nearly full

      # The shorter range ignores a single step, such as an import. A new node needs some samples first.
      - alert: TickwireStoreFillingUp
        expr: |
          (
            predict_linear(tickwire_store_disk_free_bytes[1h], 12 * 3600) < clamp_max(tickwire_store_disk_bytes / 20, 256 * 1024 * 1024)
            and
            predict_linear(tickwire_store_disk_free_bytes[15m], 24 * 3600) < clamp_max(tickwire_store_disk_bytes / 20, 256 * 1024 * 1024)
            or
            predict_linear(tickwire_store_bytes[1h], 12 * 3600) > tickwire_store_bytes_max
            and
            predict_linear(tickwire_store_bytes[15m], 24 * 3600) > tickwire_store_bytes_max
          )
          and count_over_time(tickwire_store_bytes[1h]) > count_over_time(tickwire_store_bytes[15m])
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: The store of Tickwire node {{ $labels.instance }} will be full within 12 hours
          description: At the rate of the last hour, it will reach its size limit or fill its disk, and stop saving bars.
          runbook: The store is nearly full

      # One alert for the cluster, because every node reports a lost data directory.
      - alert: TickwireHistoryAtRisk
        expr: max by (cluster, namespace, job, reason) (tickwire_history_fault{reason!="directory_absent"}) == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Bars are missing or at risk in Tickwire ({{ $labels.reason }})
          description: Live prices are not affected. The line "history" of /readyz?verbose shows the details.
          runbook: History is missing or at risk

      # During a rollout, one data directory after another is offline.
      - alert: TickwireHistoryAtRisk
        expr: max by (cluster, namespace, job, reason) (tickwire_history_fault{reason="directory_absent"}) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Bars are missing or at risk in Tickwire ({{ $labels.reason }})
          description: Live prices are not affected. The line "history" of /readyz?verbose shows the details.
          runbook: History is missing or at risk

      - alert: TickwireStoreWarning
        expr: tickwire_store_warnings > 0
        labels:
          severity: warning
        annotations:
          summary: The store of Tickwire node {{ $labels.instance }} has lost values, or can lose some
          description: /readyz?verbose on the admin port of the node and its log show the reason.
          runbook: The store can lose values

      # Messages to users who are offline are normal.
      - alert: TickwireMqttDropped
        expr: sum by (job, instance, reason) (rate(tickwire_mqtt_dropped_total{reason!~"offline|refused"}[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} drops MQTT messages ({{ $labels.reason }})
          description: The node drops {{ $value | humanize }} messages per second.
          runbook: MQTT messages are dropped

      # Some devices always vanish without a word, and those that only sleep count as `silent`. The limit is a tenth of the clients, and at least 20.
      - alert: TickwireCoapObserversLost
        expr: |
          sum by (cluster, namespace, job) (increase(tickwire_coap_gone_total{reason="no_ack"}[10m]))
            > clamp_min(0.1 * sum by (cluster, namespace, job) (tickwire_coap_clients), 20)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Many CoAP observers of {{ $labels.job }} do not respond
          description: "{{ $value | humanize }} were lost in ten minutes. They get no messages or commands until they send a request."
          runbook: CoAP observers vanish

      # Messages with QoS 0 for a client that is not observing are normal.
      - alert: TickwireCoapDropped
        expr: |
          sum by (cluster, namespace, job, instance, reason) (rate(tickwire_coap_dropped_total{reason=~"not_acceptable|topic_too_long|blocks_unread|send_failed|receive_full"}[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} drops CoAP messages ({{ $labels.reason }})
          description: The node drops {{ $value | humanize }} messages per second.
          runbook: CoAP messages are dropped

      # The limit is one percent of the clients in a minute, and at least six. Excludes what scanners send to every open port, and ordinary answers such as 4.04.
      - alert: TickwireCoapRefused
        expr: |
          sum by (cluster, namespace, job, reason) (rate(tickwire_refused_total{reason=~"coap_(handshake|unauthorized|insecure|forbidden|too_many_requests)"}[5m]))
            > on (cluster, namespace, job) group_left
          clamp_min(0.01 / 60 * sum by (cluster, namespace, job) (tickwire_coap_clients), 0.1)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: CoAP clients of {{ $labels.job }} are refused ({{ $labels.reason }})
          description: "{{ $value | humanize }} handshakes, logins or requests per second are refused."
          runbook: CoAP clients are refused

      # A draining node also answers `coap_busy`, but not for so long.
      - alert: TickwireCoapFull
        expr: |
          sum by (cluster, namespace, job, instance, reason) (rate(tickwire_refused_total{reason="coap_busy"}[5m])) > 0.1
          or
          sum by (cluster, namespace, job, instance, reason) (rate(tickwire_coap_dropped_total{reason=~"transfers_full|repeats_full"}[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} has reached a limit of CoAP ({{ $labels.reason }})
          description: The node refuses or forgets {{ $value | humanize }} clients, requests or transfers per second.
          runbook: A table of CoAP is full

      # A refusal is the job of a guard, and no failure.
      - alert: TickwireScriptFailing
        expr: |
          sum by (cluster, namespace, job, script, version) (rate(tickwire_logic_calls_total{outcome=~"failed|paused|busy"}[5m]))
          /
          sum by (cluster, namespace, job, script, version) (rate(tickwire_logic_calls_total[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Tickwire's script {{ $labels.script }}@{{ $labels.version }} fails
          description: '{{ $value | humanizePercentage }} of its calls fail or do not run.'
          runbook: A script fails

      # A version can be withdrawn before its first scrape, so a new series counts too.
      - alert: TickwireScriptWithdrawn
        expr: |
          sum by (cluster, namespace, job, script, version) (
            tickwire_logic_withdrawals_total > 0 unless tickwire_logic_withdrawals_total == tickwire_logic_withdrawals_total offset 15m
          )
        labels:
          severity: warning
        annotations:
          summary: Tickwire has withdrawn the script {{ $labels.script }}@{{ $labels.version }}
          description: This version failed too often, so the previous version is running again.
          runbook: A script fails

      # Only feeds from brokers have partitions.
      - alert: TickwireSourceDown
        expr: tickwire_feed_up == 0 and tickwire_feed_partitions
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Tickwire node {{ $labels.instance }} cannot read the feed {{ $labels.feed }}
          description: The message broker is down, refuses the node, or lacks the topic. `tickwire observe streams` shows the error.
          runbook: A source does not read

      - alert: TickwireSourceBlocked
        expr: tickwire_feed_partitions_blocked > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The feed {{ $labels.feed }} of Tickwire node {{ $labels.instance }} cannot store a dead letter
          description: The partition with the bad record waits until it is stored.
          runbook: A source does not read

      - alert: TickwireSourceBehind
        expr: tickwire_feed_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The feed {{ $labels.feed }} of Tickwire node {{ $labels.instance }} is behind
          description: The feed reads records that are {{ $value | humanizeDuration }} old. Clients get old prices, marked as stale.
          runbook: A source is behind

      - alert: TickwireDeadLetters
        expr: sum by (cluster, namespace, job, feed) (increase(tickwire_feed_dead_letters_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: The feed {{ $labels.feed }} has bad records
          description: The records are in the feed's dead letters, each with a code and its offset.
          runbook: Records or rows are refused

      - alert: TickwireSinkBlocked
        expr: tickwire_sink_blocked == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The sink {{ $labels.sink }} of Tickwire node {{ $labels.instance }} needs an operator
          description: The sink's receiver refuses the login, the address or all rows. `tickwire observe streams` shows the error.
          runbook: A sink does not send

      - alert: TickwireSinkBehind
        expr: tickwire_sink_lag_seconds > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The sink {{ $labels.sink }} of Tickwire node {{ $labels.instance }} is behind
          description: The sink's oldest row has been waiting for {{ $value | humanizeDuration }}. Rows are lost when they expire in the tick log.
          runbook: A sink does not send

      - alert: TickwireRowsRefused
        expr: increase(tickwire_sink_refused_rows_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: The receiver of the sink {{ $labels.sink }} has refused rows
          description: The refused rows are in the tick log's directory on {{ $labels.instance }}.
          runbook: Records or rows are refused

      - alert: TickwireTickLogFailing
        expr: tickwire_tick_log_failing == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Tickwire node {{ $labels.instance }} cannot write its tick log
          description: The disk is full or has failed. The node drops ticks or refuses quotes, as tick_log.when_full says.
          runbook: Ticks are lost

      - alert: TickwireTicksLost
        expr: |
          sum by (cluster, namespace, job, instance) (increase(tickwire_tick_log_lost_total[15m])) > 0
          or
          sum by (cluster, namespace, job, instance) (increase(tickwire_sink_lost_total[15m])) > 0
          or
          sum by (cluster, namespace, job, instance) (increase(tickwire_feed_expired_total[15m])) > 0
          or
          sum by (cluster, namespace, job, instance) (increase(tickwire_delayed_lost_total[15m])) > 0
          or
          sum by (cluster, namespace, job, instance) (increase(tickwire_feed_replaced_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} has lost ticks
          description: The node's tick log or a sink has a gap, or a message broker has removed records before they were read. The node's log shows the cause.
          runbook: Ticks are lost

      - alert: TickwireDelayedDataFrozen
        expr: max by (cluster, namespace, job, instance) (tickwire_delayed_lag_seconds) > 30
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Tickwire node {{ $labels.instance }} does not publish its delayed ticks
          description: The next tick has been due for {{ $value | humanizeDuration }}, so delayed copies stand still. Live prices are not affected.
          runbook: Delayed data stands still

      # Every node of the core has a series for each key of a site, but only one node has the active link of an edge node.
      - alert: TickwireSiteSilent
        expr: max by (cluster, namespace, job, site) (tickwire_site_links) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The edge location {{ $labels.site }} has no link to {{ $labels.job }}
          description: Its edge nodes are down, cut off or refused. Its clients see stale values, and the messages of its devices wait.
          runbook: A site is silent

      - alert: TickwireEdgeQueueFull
        expr: tickwire_edge_queue_fill_ratio > 0.8
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The queue of the edge node {{ $labels.instance }} is {{ $value | humanizePercentage }} full
          description: At 100 %, it drops its oldest messages or refuses new ones, as edge.when_full says.
          runbook: The queue of a site fills up

      - alert: TickwireEdgeMessagesLost
        expr: increase(tickwire_edge_messages_total{outcome=~"dropped|refused|refused_by_core"}[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Messages of the edge node {{ $labels.instance }} do not reach the core cluster ({{ $labels.outcome }})
          description: The edge node's queue has dropped or refused the messages, or the core cluster has refused them. The node's log shows the cause.
          runbook: Messages of a site are lost

      # Certificates are usually renewed when a third of their lifetime is left, or earlier.
      - alert: TickwireCertificateExpiry
        expr: |
          tickwire_tls_certificate_expiry_timestamp_seconds - time()
            < clamp_max(tickwire_tls_certificate_lifetime_seconds / 4, 7 * 86400)
        for: 15m
        labels:
          severity: warning
          certificate: public
        annotations:
          summary: The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: Clients will then refuse to connect. Renew the files of listen.tls.
          runbook: TLS

      - alert: TickwireCertificateExpiry
        expr: |
          tickwire_mesh_certificate_expiry_timestamp_seconds - time()
            < clamp_max(tickwire_mesh_certificate_lifetime_seconds / 4, 7 * 86400)
        for: 15m
        labels:
          severity: warning
          certificate: mesh
        annotations:
          summary: The mesh certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: Nodes will then be unable to connect to each other, and the cluster splits. Renew the files of cluster.tls.
          runbook: TLS

      - alert: TickwirePanic
        expr: increase(tickwire_panics_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Tickwire node {{ $labels.instance }} has caught a panic
          description: Every panic is a bug in the server. The node keeps running; its log shows what was lost.
          runbook: A panic
