"""Lists all consumer groups with one admin client, which sends independent requests concurrently.

group_list.py BROKERS   prints {"groups": [{"group": .., "members": .., "lag": ..}], "millis": ..}
"""

import json
import sys
import time

from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec


def list_groups(admin: AdminClient) -> list[dict[str, str | int]]:
    names = [group.group_id for group in admin.list_consumer_groups().result().valid]
    descriptions = admin.describe_consumer_groups(names)
    # librdkafka takes one group per call.
    requests = {name: admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(name)])[name] for name in names}
    commits = {name: request.result().topic_partitions for name, request in requests.items()}
    partitions = {(it.topic, it.partition) for of_group in commits.values() for it in of_group}
    latest = admin.list_offsets({TopicPartition(*it): OffsetSpec.latest() for it in partitions})
    ends = {(it.topic, it.partition): request.result().offset for it, request in latest.items()}
    return [
        {
            "group": name,
            "members": len(descriptions[name].result().members),
            "lag": sum(ends[it.topic, it.partition] - it.offset for it in commits[name]),
        }
        for name in names
    ]


def main(brokers: str) -> None:
    start = time.monotonic()
    admin = AdminClient({"bootstrap.servers": brokers})
    groups = list_groups(admin)
    print(json.dumps({"groups": groups, "millis": (time.monotonic() - start) * 1000}))


if __name__ == "__main__":
    main(sys.argv[1])
