// Package peer carries all connections between nodes over a single TCP port.
//
// Each connection belongs to a logical stream, such as RPC or the Raft traffic of one partition.
// Connections use TLS 1.3, and both ends must prove that they have the cluster secret before the
// connection is passed to the stream's listener.
//
// # Handshake
//
// Every node derives the same in-memory certificate authority from the secret (HKDF-SHA-256, RFC
// 5869), and uses it at startup to sign a certificate for its own key. An ordinary mutual TLS
// handshake therefore proves that both sides have the secret. The certificates never expire, so
// neither clock skew nor long uptime can prevent two nodes from connecting.
//
// After the TLS handshake, the dialer sends the requested stream, its cluster ID and its node ID.
// The acceptor responds with a status and its own IDs (see frames.go). If the acceptor rejects the
// connection, the status gives the reason: the dialer belongs to another cluster with the same
// secret, the stream is not registered, or the stream's queue is full. Otherwise, both ends run
// [Config.Verify], and payload data follows.
//
// A handshake outlives the call that started it, and the next call resumes it; see [Network.Dial].
//
// Operators may supply their own certificates ([TLSFiles]). The derived authority then signs the
// key of the operator's certificate, which is appended to the chain and also verified. A single
// handshake thus proves possession of both the secret and the certificate.
//
// # Unauthenticated clients
//
// An unauthenticated client can consume at most one goroutine for the duration of the handshake
// timeout, the CPU time of two signatures, and 256 KiB of memory (the largest certificate message
// that TLS accepts). At most 256 handshakes run concurrently. The client receives a certificate
// signed by the derived authority, which allows offline guessing of the secret. The secret must
// therefore be long and random (32 random bytes), not a passphrase.
//
// The secret proves cluster membership but not node identity, so any node can claim any ID. A
// dialer that needs a specific node should still check [RemoteID], because an address can be
// reassigned to another node.
//
// # Broken connections
//
// A connection fails when sent data remains unacknowledged for two seconds (TCP_USER_TIMEOUT). On
// Linux this also happens if the receiver stops reading for that long while both socket buffers,
// which total several megabytes, are full. Callers must therefore keep reading or be prepared to
// redial. After a write times out, the connection must be closed.
//
// # Locking
//
// Network.mu guards the registered streams and the handshakes in progress. Each stream listener's
// mu guards its queue. No two locks are ever held together, and no lock is held during network I/O.
package peer
