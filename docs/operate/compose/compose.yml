# Three nodes that find each other, with Prometheus and a Grafana board at http://localhost:3000.
#
#   docker load -i meshwork-*-image.tar && docker compose up
#   docker compose exec second meshwork status
name: meshwork

x-node: &node
  image: meshwork:${MESHWORK_VERSION:-0.5.0-dev}
  restart: on-failure
  stop_grace_period: 60s

services:
  first:
    <<: *node
    hostname: first
    command: [up, --wait, --advertise, "first:7117", --apps, "0.0.0.0:7119", --in-clear]
    volumes: ["first:/var/lib/meshwork"]
  second:
    <<: *node
    hostname: second
    command: [up, --wait, --advertise, "second:7117", --apps, "0.0.0.0:7119", --in-clear]
    volumes: ["second:/var/lib/meshwork"]
  third:
    <<: *node
    hostname: third
    command: [up, --wait, --advertise, "third:7117", --apps, "0.0.0.0:7119", --in-clear]
    volumes: ["third:/var/lib/meshwork"]

  # Founds the mesh on the first node, and lets the others and Prometheus in. Once that is done it finds nothing to do.
  introduce:
    <<: *node
    depends_on: [first, second, third]
    network_mode: service:first
    volumes: ["first:/first", "second:/second", "third:/third", "token:/run/meshwork"]
    entrypoint: [/bin/sh, -ec]
    command:
      - |
        if [ ! -e /first/member ]; then
          if [ -e /second/member ] || [ -e /third/member ]; then
            echo 'The first node lost its data, and the others have a mesh. Let it in:' >&2
            echo 'docker compose exec second meshwork invite | docker compose exec -T first meshwork join - --listen 0.0.0.0:7117 --http 127.0.0.1:7118' >&2
            exit 0
          fi
          meshwork --dir /first init --mesh home --name first --listen 0.0.0.0:7117 --http 127.0.0.1:7118
        fi
        until meshwork --dir /first status >/dev/null 2>&1; do sleep 1; done
        for node in second third; do
          [ -e /$$node/member ] || meshwork --dir /first invite |
            meshwork --dir /$$node join - --name $$node --listen 0.0.0.0:7117 --http 127.0.0.1:7118
        done
        token=/run/meshwork/prometheus
        [ -s $$token ] || meshwork --dir /first token create prometheus --read '*' --expires never > $$token

  prometheus:
    image: prom/prometheus:v3.5.0
    depends_on: [introduce]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../alerts.yml:/etc/prometheus/alerts.yml:ro
      - token:/run/meshwork:ro
  grafana:
    image: grafana/grafana-oss:12.1.1
    depends_on: [prometheus]
    ports: ["127.0.0.1:3000:3000"]
    environment: { GF_AUTH_ANONYMOUS_ENABLED: "true", GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/boards/meshwork.json }
    volumes:
      - ./source.yml:/etc/grafana/provisioning/datasources/meshwork.yml:ro
      - ./boards.yml:/etc/grafana/provisioning/dashboards/meshwork.yml:ro
      - ./board.json:/etc/grafana/boards/meshwork.json:ro

volumes: { first: , second: , third: , token: }
