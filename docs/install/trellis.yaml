# Configuration of this node. Keys are named like the flags of "trellis serve --help".
# Only root can read this file; systemd hands it to the node.

data-dir: /var/lib/trellis
http-addr: 127.0.0.1:8080
metrics-addr: 127.0.0.1:8083

# TLS of the API. The group trellis must be able to read these files; renewed ones are used without a restart.
# tls-cert: /etc/trellis/api.pem
# tls-key: /etc/trellis/api.key

# The superuser's password. Without it the first start makes one up, in /var/lib/trellis/superuser-password.
# It is applied only when it has a new value.
# superuser-password: ...

# Behind a reverse proxy, set these. Like a non-loopback address, they turn on the safe defaults for an exposed server.
# base-url: https://api.example.org
# trusted-proxies: [127.0.0.1]

# For a cluster: the same secret (openssl rand -base64 32) and number on all nodes, and the gossip
# addresses of the others. The host of these addresses is this machine's, as others reach it.
# cluster-secret: ...
# node-id: node-1
# cluster-addr: 10.0.0.1:8081
# gossip-addr: 10.0.0.1:8082
# join: [10.0.0.2:8082, 10.0.0.3:8082]
# bootstrap-expect: 3
