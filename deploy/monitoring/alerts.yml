# Prometheus rules for Noria's nodes. See docs/operate/node.md.
groups:
  - name: noria
    rules:
      - alert: NoriaDown
        expr: up{job="noria"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Start the node. A miner that is away misses its votes."
      - alert: NoriaLostItsPeers
        expr: noria_peers == 0 and max_over_time(noria_peers[1d]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost all its peers"
          description: "Check the network and the firewall, and run `noria doctor`."
      # In a group without seeds, the first node rightly has only inbound peers.
      - alert: NoriaFewOutboundPeers
        expr: noria_peers_outbound < 2 and noria_peers > 0 and noria_seeds >= 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} depends on peers that it has not chosen"
          description: "Inbound peers could hide blocks from it. Check that it can reach the seeds, or name peers in `bootstrap`."
      - alert: NoriaBehind
        expr: noria_syncing == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is behind its peers"
          description: "Read /health, and check the load and the disk."
      - alert: NoriaFinalityStalled
        expr: noria_epoch - noria_finalised_epoch > 4 and noria_syncing == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees no new final block"
          description: "Start or reconnect the miners that are away."
      - alert: NoriaFewVotes
        # Finality needs more than two thirds, so this warns while one more absent miner can stop it.
        expr: noria_voting_share < 0.8 and noria_syncing == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees votes from less than 80 % of the weight"
          description: "The page Network shows who misses votes. Start or reconnect these miners."
      - alert: NoriaDiskLow
        expr: noria_disk_free_bytes < 5e9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less than 5 GB of free disk"
          description: "Free or add space. A node with a full disk stores no blocks."
      - alert: NoriaClockDiffers
        expr: abs(noria_clock_ahead_seconds) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a clock that differs from its peers"
          description: "Synchronise the clock, or votes and blocks arrive late."
      - alert: NoriaMinerNotVoting
        # A restart resets the counter, so its earlier samples only show that the miner is not new.
        expr: >-
          increase(noria_miner_votes_total[2h]) == 0
          and count_over_time(noria_miner_votes_total[1d] offset 2h)
          unless min_over_time(noria_miner_bond_nor[2h]) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has not voted for two hours"
          description: "Run `noria miner status`."
      - alert: NoriaMinerStanding
        expr: noria_miner_standing{state=~"jailed|slashed|underbonded|without_gas"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The miner of {{ $labels.instance }} is {{ $labels.state }}"
          description: "`noria miner status` and /health give the next step."
      - alert: NoriaSigningHeld
        expr: noria_miner_signing_held == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} holds its votes and blocks"
          description: "/health names the reason and the remedy. Do not delete the signing record."
      - alert: NoriaMinerPaused
        expr: noria_miner_paused{cause="fault"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has paused after a wrong result"
          description: "Test the memory, and then run `noria miner resume`."
      - alert: NoriaJournalUnusable
        expr: noria_miner_paused{cause="journal"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use its journal"
          description: "/health names the file and the remedy."
      - alert: NoriaWorkWithoutCores
        expr: noria_miner_cores_wanted > 0 and noria_miner_cores == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has work but no agent"
          description: "Run `noria miner status`, and check the agents or the batch system."
