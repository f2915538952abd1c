# Alert rules for Prometheus. docs/troubleshooting.md lists the action for each alert.
groups:
  - name: meshwork
    rules:
      - alert: MeshworkNodeDown
        expr: up{job="meshwork"} == 0 or meshwork_up == 0
        for: 2m
        annotations:
          summary: "The node at {{ $labels.instance }} is not running."
      - alert: MeshworkStoreFailed
        expr: meshwork_store_failed == 1
        annotations:
          summary: "The store of {{ $labels.instance }} refuses writes: its disk is full, hangs or has failed."
      - alert: MeshworkPartHangs
        expr: meshwork_hanging{part!="member"} > 0
        for: 2m
        annotations:
          summary: "The part {{ $labels.part }} of {{ $labels.instance }} does not answer."
      - alert: MeshworkStoreSlow
        expr: meshwork_store_flush_age_seconds > 60
        for: 5m
        annotations:
          summary: "The disk of {{ $labels.instance }} cannot keep up with the writes."
      - alert: MeshworkIsolated
        expr: meshwork_isolated == 1
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} reaches no other member."
      - alert: MeshworkMemberDown
        expr: max by (job) (meshwork_members{state="down"}) > 0
        for: 1h
        annotations:
          summary: "{{ $value }} members are down."
      - alert: MeshworkFilling
        expr: meshwork_partitions{state="filling"} > 0
        for: 1h
        annotations:
          summary: "{{ $value }} partitions are still being backfilled on {{ $labels.instance }}."
      - alert: MeshworkFilesShort
        expr: meshwork_files_short > 0
        for: 1h
        annotations:
          summary: "The content of {{ $value }} files on {{ $labels.instance }} is on too few machines."
      - alert: MeshworkStrongOut
        expr: meshwork_strong_out == 1
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} should take part in the strong group and does not."
      - alert: MeshworkStrongNoMajority
        expr: max by (job) (meshwork_strong_no_majority) == 1
        for: 2m
        annotations:
          summary: "No majority of the voters answers: strong keys and locks wait."
      - alert: MeshworkZoneBehind
        expr: meshwork_zone_backlog_age_seconds > 60 or meshwork_zone_backlog_predates_start == 1
        for: 5m
        annotations:
          summary: "Zone {{ $labels.to_zone }} lacks writes or files of {{ $labels.instance }}."
      - alert: MeshworkArchiveBehind
        expr: meshwork_archives_failing > 0 or meshwork_archives < max_over_time(meshwork_archives[1d])
        for: 10m
        annotations:
          summary: "A continuous backup of {{ $labels.instance }} is late, incomplete or stopped."
      - alert: MeshworkSurvivesNoLoss
        expr: meshwork_survivable_losses == 0
        for: 1h
        annotations:
          summary: "The part {{ $labels.part }} survives no loss. Run `meshwork doctor` on {{ $labels.instance }}."
      - alert: MeshworkLinkBehind
        expr: meshwork_mesh_links_failing > 0
        for: 10m
        annotations:
          summary: "A link into the mesh of {{ $labels.instance }} is late, incomplete or stopped."
      - alert: MeshworkServiceFailing
        expr: meshwork_services_failing > 0
        for: 10m
        annotations:
          summary: "{{ $value }} services that sagas call from {{ $labels.instance }} are failing."
