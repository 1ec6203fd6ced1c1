"""Watches the ConfigMaps in one namespace of a hub with the Kubernetes Python client, for the end-to-end tests.

Like main.go, it prints one JSON line per event, prints its cache when it reads "dump", and exits when stdin closes.
"""

import json
import os
import sys
import threading
import time

from kubernetes import client, config, watch
from kubernetes.client.exceptions import ApiException
from urllib3.exceptions import HTTPError

COUNTER = "tests.windlass.io/counter"
lock = threading.Lock()
cache = {}


def say(line):
    print(json.dumps(line), flush=True)


def counter(item):
    return (item.metadata.annotations or {}).get(COUNTER, "")


def relist(core, namespace):
    listed = core.list_namespaced_config_map(namespace, limit=3)
    items = list(listed.items)
    # All pages of a list come from the same snapshot.
    while listed.metadata._continue:
        listed = core.list_namespaced_config_map(namespace, limit=3, _continue=listed.metadata._continue)
        items += listed.items
    with lock:
        cache.clear()
        cache.update({item.metadata.name: counter(item) for item in items})
    return listed.metadata.resource_version


def follow(core, namespace):
    version, said = None, False
    while True:
        try:
            version = version or relist(core, namespace)
            if not said:
                say({"event": "synced"})
                said = True
            stream = watch.Watch()
            for event in stream.stream(
                core.list_namespaced_config_map, namespace, resource_version=version, timeout_seconds=30
            ):
                item, kind = event["object"], event["type"]
                version = item.metadata.resource_version
                with lock:
                    if kind == "DELETED":
                        cache.pop(item.metadata.name, None)
                    else:
                        cache[item.metadata.name] = counter(item)
                say({"event": kind.lower(), "resource": "configmaps", "name": item.metadata.name, "counter": counter(item)})
        except ApiException as error:
            if error.status == 410:
                version = None
            time.sleep(0.1)  # the hub may not be ready, so retry as informers do
        except (HTTPError, OSError):
            time.sleep(0.1)


def main():
    config.load_kube_config(config_file=sys.argv[1])
    threading.Thread(target=follow, args=(client.CoreV1Api(), sys.argv[2]), daemon=True).start()
    for line in sys.stdin:
        if line.strip() == "dump":
            with lock:
                say({"event": "cache", "resource": "configmaps", "cache": dict(cache)})
    os._exit(0)


main()
