# Trellis node configuration. The keys are the flag names listed by "trellis serve --help".
# Only root can read this file. systemd passes it to the service as a credential.

data-dir: /var/lib/trellis
http-addr: 127.0.0.1:8080
metrics-addr: 127.0.0.1:8083

# Serve HTTPS on port 443 with automatic certificates, and redirect port 80 to it. Commands on this
# machine continue to use http-addr.
# domain: [api.example.org]

# Alternatively, your own TLS certificate and key. The files must be readable by the trellis group.
# The node reloads them when they change, without a restart.
# tls-cert: /etc/trellis/api.pem
# tls-key: /etc/trellis/api.key

# The superuser's password. If it is not set, the first start generates one and writes it to
# /var/lib/trellis/superuser-password.
# The setting is applied only when it has a new value.
# superuser-password: ...

# Set these behind a reverse proxy. Like a non-loopback address, they enable the secure defaults
# for an exposed server.
# base-url: https://api.example.org
# trusted-proxies: [127.0.0.1]

# Cluster settings. All nodes need the same cluster-secret (openssl rand -base64 32) and
# bootstrap-expect. In cluster-addr and gossip-addr, use an address of this machine that the other
# nodes can reach. In join, list the gossip addresses of the other nodes.
# cluster-secret: ...
# node-id: node-1
# cluster-addr: 10.0.0.1:8081
# gossip-addr: 10.0.0.1:8082
# join: [10.0.0.2:8082, 10.0.0.3:8082]
# bootstrap-expect: 3
