package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/hashicorp/memberlist"

	"github.com/trellisdb/trellis/storage/entity"
)

// Peer is the metadata that a node announces about itself. Its encoding must not exceed
// memberlist's limit of 512 bytes.
type Peer struct {
	ID          entity.NodeID
	Cluster     entity.ID // cluster ID; zero until the node joins a cluster
	ClusterAddr string    // HOST:PORT for connections from other nodes
	GossipAddr  string    // HOST:PORT for gossip; set by Start
	HTTPAddr    string    // HOST:PORT of the REST API
	Zone        string    // failure zone in which the node runs
	Version     string    // human-readable software version
	Protocol    uint32    // highest version of the cluster protocol that the node supports
	Expect      uint32    // number of nodes required to bootstrap a cluster; 0 once the node has joined a cluster
}

const peerVersion = 1

var errUnreadable = errors.New("node metadata is malformed or has an unsupported version")

// stringFields returns pointers to the string fields of p, in encoding order.
func (p *Peer) stringFields() []*string {
	return []*string{&p.ClusterAddr, &p.GossipAddr, &p.HTTPAddr, &p.Zone, &p.Version}
}

// appendPeer appends the encoded metadata of p to dst. The layout is:
//
//	version (1 byte)
//	cluster ID (16 bytes)
//	Protocol, Expect (uvarints)
//	ClusterAddr, GossipAddr, HTTPAddr, Zone, Version (uvarint length, then bytes)
//
// The node ID is omitted because memberlist transmits it as the node name.
//
// Later releases may append fields. Older releases ignore trailing bytes, so nodes of both releases
// see each other during a rolling upgrade. Change the version byte only if older nodes must not
// decode the metadata at all.
func appendPeer(dst []byte, p *Peer) []byte {
	dst = append(dst, peerVersion)
	dst = append(dst, p.Cluster[:]...)
	dst = binary.AppendUvarint(dst, uint64(p.Protocol))
	dst = binary.AppendUvarint(dst, uint64(p.Expect))
	for _, s := range p.stringFields() {
		dst = append(binary.AppendUvarint(dst, uint64(len(*s))), *s...)
	}
	return dst
}

// decodePeer decodes metadata written by appendPeer. It returns errUnreadable if the metadata is
// invalid. The result does not alias b.
func decodePeer(id entity.NodeID, b []byte) (Peer, error) {
	p := Peer{ID: id}
	hasValidSize := len(b) >= 1+len(p.Cluster) && len(b) <= memberlist.MetaMaxSize
	if !validID(id) || !hasValidSize || b[0] != peerVersion {
		return Peer{}, errUnreadable
	}
	b = b[1+copy(p.Cluster[:], b[1:]):]
	for _, number := range []*uint32{&p.Protocol, &p.Expect} {
		v, n := binary.Uvarint(b)
		if n <= 0 || v > 1<<32-1 {
			return Peer{}, errUnreadable
		}
		*number, b = uint32(v), b[n:]
	}
	for _, s := range p.stringFields() {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return Peer{}, errUnreadable
		}
		*s, b = string(b[n:n+int(size)]), b[n+int(size):]
		if !utf8.ValidString(*s) {
			return Peer{}, errUnreadable
		}
	}
	return p, nil
}

// encodePeer validates and encodes the local node's metadata.
func encodePeer(p *Peer) ([]byte, error) {
	if !validID(p.ID) {
		return nil, fmt.Errorf("gossip: invalid node ID %q", p.ID)
	}
	for _, s := range p.stringFields() {
		if !utf8.ValidString(*s) {
			return nil, fmt.Errorf("gossip: node metadata value %q is not valid UTF-8", *s)
		}
	}
	b := appendPeer(nil, p)
	if len(b) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("gossip: metadata of node %s is too large: %d bytes (maximum %d)",
			p.ID, len(b), memberlist.MetaMaxSize)
	}
	return b, nil
}

// validID reports whether id has the form NAME or NAME~HEX, where NAME is a valid node name and HEX
// is 1 to 16 hexadecimal digits.
func validID(id entity.NodeID) bool {
	suffix, tagged := strings.CutPrefix(string(id[len(id.Name()):]), "~")
	return entity.ValidNodeName(id.Name()) && len(suffix) <= 16 &&
		tagged == (suffix != "") && strings.Trim(suffix, "0123456789abcdef") == ""
}
