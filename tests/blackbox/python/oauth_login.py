"""Logs in to a broker with librdkafka's client credentials flow: ADDRESS TOKEN_URL ID SECRET."""

import sys

from confluent_kafka import Producer

address, url, client_id, secret = sys.argv[1:]
producer = Producer(
    {
        "bootstrap.servers": address,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": url,
        "sasl.oauthbearer.client.id": client_id,
        "sasl.oauthbearer.client.secret": secret,
    }
)
print(producer.list_topics(timeout=60).cluster_id)
