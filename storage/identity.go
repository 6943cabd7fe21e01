package storage

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage/entity"
)

// Identity identifies the node and cluster that a data directory belongs to.
type Identity struct {
	NodeID  entity.NodeID
	Cluster entity.ID // zero until the node has joined or formed a cluster
}

// identityVersion is the format version of the entire data directory.
const identityVersion = identityPrefix + "6"

const identityPrefix = "trellis store "

// maxIdentity is the maximum size of an identity file, in bytes.
const maxIdentity = 4096

// AppendIdentity appends the contents of an identity file to dst. The file has four lines, and the
// last is the SHA-256 checksum of the first three.
func AppendIdentity(dst []byte, id Identity) []byte {
	start := len(dst)
	dst = fmt.Appendf(dst, "%s\nnode %s\ncluster %s\n", identityVersion, id.NodeID, id.Cluster)
	sum := sha256.Sum256(dst[start:])
	return fmt.Appendf(dst, "sha256 %s\n", hex.EncodeToString(sum[:]))
}

// formatRemedy returns the remedy for a data directory with another format version.
func formatRemedy(version string) string {
	if len(version) > len(identityVersion) || version > identityVersion {
		return "upgrade this node"
	}
	return protocol.ExportRemedy
}

// DecodeIdentity parses a file written by [AppendIdentity]. It returns a Conflict error with
// migration instructions if the directory has a different format version, and a Corrupt error if b
// is malformed.
func DecodeIdentity(b []byte) (Identity, error) {
	var id Identity
	lines := strings.Split(string(b), "\n")
	if strings.HasPrefix(lines[0], identityPrefix) && lines[0] != identityVersion {
		return id, fault.New(fault.Conflict, "data directory has format %q, but this version of Trellis requires %q; %s",
			lines[0], identityVersion, formatRemedy(lines[0]))
	}
	hasFields := len(lines) == 5 && strings.HasPrefix(lines[1], "node ") && strings.HasPrefix(lines[2], "cluster ")
	if lines[0] != identityVersion || !hasFields {
		return id, fault.New(fault.Corrupt, "identity file: malformed contents; expected format %q", identityVersion)
	}
	id.NodeID = entity.NodeID(lines[1][len("node "):])
	if !validNodeID(id.NodeID) {
		return Identity{}, fault.New(fault.Corrupt, "identity file: invalid node ID %q", id.NodeID)
	}
	var ok bool
	if id.Cluster, ok = entity.ParseID(lines[2][len("cluster "):]); !ok {
		return Identity{}, fault.New(fault.Corrupt, "identity file contains an invalid cluster ID")
	}
	if !bytes.Equal(AppendIdentity(nil, id), b) {
		return Identity{}, fault.New(fault.Corrupt, "identity file: checksum mismatch")
	}
	return id, nil
}

// nodeIDSuffixLen is the number of hex digits after the tilde in a node ID.
const nodeIDSuffixLen = 8

// newNodeID generates a random node ID for a new data directory. If name is empty, it also
// generates the node name.
func newNodeID(name string) (entity.NodeID, error) {
	var random [3 + nodeIDSuffixLen/2]byte
	if _, err := rand.Read(random[:]); err != nil {
		return "", fmt.Errorf("generate node ID: %w", err)
	}
	if name == "" {
		name = "node-" + hex.EncodeToString(random[:3])
	}
	return entity.NodeID(name + "~" + hex.EncodeToString(random[3:])), nil
}

// validNodeID reports whether id has the format that newNodeID generates.
func validNodeID(id entity.NodeID) bool {
	name, tail, ok := strings.Cut(string(id), "~")
	return ok && entity.ValidNodeName(name) && len(tail) == nodeIDSuffixLen && strings.Trim(tail, "0123456789abcdef") == ""
}

func readIdentity(fs FS, path string) (id Identity, found bool, err error) {
	b, err := readFile(fs, path, maxIdentity)
	if isNotExist(err) {
		return id, false, nil
	}
	if err != nil {
		return id, false, fmt.Errorf("read identity file: %w", err)
	}
	id, err = DecodeIdentity(b)
	return id, err == nil, err
}

func writeIdentity(fs FS, path string, id Identity) error {
	return writeFile(fs, path, AppendIdentity(nil, id))
}

// Identity returns the node and cluster that the store belongs to.
func (s *Store) Identity() Identity {
	s.identity.Lock()
	defer s.identity.Unlock()
	return s.identity.Identity
}

// SetCluster durably records the cluster that the node belongs to. It returns an error if a
// different cluster is already set, because the data of two clusters must never be mixed.
func (s *Store) SetCluster(cluster entity.ID) error {
	s.identity.Lock()
	defer s.identity.Unlock()
	if s.identity.Cluster == cluster {
		return nil
	}
	if !s.identity.Cluster.IsZero() {
		return fmt.Errorf("store belongs to cluster %s, not %s", s.identity.Cluster, cluster)
	}
	next := s.identity.Identity
	next.Cluster = cluster
	if err := writeIdentity(s.fs, s.path(identityName), next); err != nil {
		return fmt.Errorf("write identity file: %w", err)
	}
	s.identity.Identity = next
	return nil
}
