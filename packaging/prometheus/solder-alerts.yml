# Alert rules for Solder, for use with the prometheus.yml next to this file. Each job is a cluster.
#
# Several boards report each problem, so the rules remove the label `instance`. The delays are long
# enough for a board to reboot.

groups:
  - name: solder
    rules:
      - record: solder:board_up
        expr: up{job=~"solder.*", job!~"solder-discovery.*"}

      # A board that is cut off takes the other boards for offline. Its view of the cluster counts
      # only if no board has a better one.
      - record: solder:board_trusted
        expr: |
          solder_current == 1
          or (solder_current unless on (job) solder_current == 1)

      # A board's own conditions still arrive if no voter can collect them.
      - record: solder:condition
        expr: |
          max by (job, code, severity, subject) (
            (solder_cluster_condition and on (job, instance) solder:board_trusted)
            or solder_condition{code!="board-offline"}
          )

      # The conditions that another problem explains. The alert of that problem names them.
      - record: solder:consequence
        expr: |
          max by (job, code, subject, cause) (
            solder_cluster_consequence and on (job, instance) solder:board_trusted
          )

      - record: solder:service_state
        expr: |
          max by (job, service, id, board, state) (
            solder_cluster_service_state and on (job, instance) solder:board_trusted
          )

      - alert: SolderUnreachable
        expr: max by (job) (solder:board_up) == 0 or absent(solder:board_up)
        for: 3m
        labels:
          severity: error
        annotations:
          summary: Prometheus reaches no Solder board
          description: Check the board whose address is in prometheus.yml, the network, the access token and the CA file.

      - alert: SolderNoQuorum
        expr: max by (job) (etcd_server_has_leader{job=~"solder.*"}) == 0
        for: 3m
        labels:
          severity: error
          code: no-quorum
        annotations:
          summary: The cluster has no leader, so writes are blocked
          description: Start the boards that are offline, or repair the network.
          consequences: >-
            {{ range printf "solder:consequence{job=%q, cause='cluster'}" $labels.job | query -}}
            {{ .Labels.subject }}: {{ .Labels.code }}. {{ end }}

      - alert: SolderBoardOffline
        expr: |
          count by (job, subject) (
            solder:condition{code=~"board-offline|board-unresponsive"}
            or label_replace(
              solder:board_up == 0 and on (job) solder:board_up == 1,
              "subject", "$1", "instance", "(.*)"
            )
          )
        for: 3m
        labels:
          severity: warning
          code: board-offline
        annotations:
          summary: "{{ $labels.subject }} is offline, or Prometheus cannot reach it"
          description: Check its power, its network and its solder service.
          consequences: &consequences >-
            {{ range printf "solder:consequence{job=%q, cause=%q}" $labels.job $labels.subject | query -}}
            {{ .Labels.subject }}: {{ .Labels.code }}. {{ end }}

      # SolderBoardOffline covers the instances of an offline board.
      - alert: SolderServiceDegraded
        expr: |
          max by (job, service, id, board) (solder:service_state{state="unhealthy"})
          and on (job, service) solder:service_state{state="healthy"}
        for: 3m
        labels:
          severity: warning
          code: service-down
        annotations:
          summary: "{{ $labels.service }} on {{ $labels.board }} is down, but another instance is healthy"
          description: Run `solder status` for the cause and the fix.

      # An alert cannot raise its severity, so this fires even if an offline board is the cause.
      - alert: SolderServiceDown
        expr: |
          max by (job, service, id, board) (solder:service_state{state=~"unhealthy|offline"})
          unless on (job, service) solder:service_state{state="healthy"}
        for: 3m
        labels:
          severity: error
          code: service-down
        annotations:
          summary: "{{ $labels.service }} on {{ $labels.board }} is down, and no healthy instance is left"
          description: Run `solder status` for the cause and the fix.

      # The condition is a warning at first, and an error once the board has used up the space that
      # it had reserved. Both are one alert.
      - alert: SolderDiskFull
        expr: count by (job, subject) (solder:condition{code="disk-full"})
        for: 3m
        labels:
          severity: error
          code: disk-full
        annotations:
          summary: The disk of {{ $labels.subject }} is full
          description: Free some space on that board.
          consequences: *consequences

      # Every other error or warning, such as a failed sensor. Like a service, a singleton that runs
      # nowhere fires whatever its cause.
      - alert: SolderProblem
        expr: |
          solder:condition{
            severity!="info",
            code!~"board-offline|board-unresponsive|service-down|disk-full",
            code!~"no-quorum|no-leader|leader-unreachable"
          }
          unless on (job, code, subject) solder:consequence{code!="singleton-down"}
        for: 3m
        annotations:
          summary: "{{ $labels.subject }}: {{ $labels.code }}"
          description: Run `solder status` for the cause and the fix.
          consequences: *consequences

      - alert: SolderStatusUnavailable
        expr: max by (job) (solder_cluster_status_available) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: No voter reports the cluster's status, so alerts about devices and services cannot fire
          description: Check that Prometheus sends an access token, and run `solder status`.

      # The board was removed, or has a new address. If it is just offline, another alert fires.
      - alert: SolderDiscoveryDown
        expr: |
          up{job=~"solder-discovery.*"} == 0
          and on () solder:board_up == 1
          unless on () solder:condition{code=~"board-offline|no-quorum"}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Prometheus cannot update its list of boards from {{ $labels.instance }}
          description: Put the address of another board in prometheus.yml.
