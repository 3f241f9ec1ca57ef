#!/bin/sh
# Makes the directories and commands that compose files for other images expect. The Dockerfile runs it.
set -eu

# Docker gives a new volume the owner of the directory that it is mounted on.
for directory in /data /datalog /conf /var/lib/kafka/data /var/lib/zookeeper /var/lib/zookeeper/data \
  /var/lib/zookeeper/log /bitnami /bitnami/kafka /bitnami/kafka/data /bitnami/zookeeper /bitnami/zookeeper/data \
  /kafka /tmp/kafka-logs /tmp/kraft-combined-logs; do
  install -d -o 1000 -g 0 -m 775 "$directory"
done

link() {
  mkdir -p "$(dirname "$1")"
  ln -s /opt/corral/entrypoint.py "$1"
}

chmod 755 /opt/corral/entrypoint.py /opt/corral/limit-stop.sh
for tool in kafka-topics kafka-broker-api-versions kafka-cluster kafka-metadata-quorum; do
  link "/usr/bin/$tool"
  for directory in /usr/bin /opt/kafka/bin /opt/bitnami/kafka/bin; do
    link "$directory/$tool.sh"
  done
done
for command in /usr/bin/cub /usr/bin/ub /usr/bin/zkServer.sh /opt/bitnami/zookeeper/bin/zkServer.sh \
  /etc/kafka/docker/run /etc/confluent/docker/run \
  /opt/bitnami/scripts/kafka/run.sh /opt/bitnami/scripts/zookeeper/run.sh; do
  link "$command"
done
