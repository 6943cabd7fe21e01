package certificates

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

// The state is stored in ownerless sign-in records of the management application, which provide
// compare-and-swap, expiry and key rotation. The names and docs/format/state.md must stay in sync.
const (
	accountPrefix = "acme-account/"
	namePrefix    = "certificate/"
)

const (
	// retention is the time for which a record is kept after its last change or the expiry of its
	// certificate, whichever is later. A name that is approved again reuses its record.
	retention    = 30 * 24 * time.Hour
	storeTimeout = 10 * time.Second // timeout for reading and changing a record
)

// errNoChange reports that a record needs no change, usually because another node was faster.
var errNoChange = errors.New("certificate record needs no change")

// state is the unencrypted part of a name's record. Times are in Unix milliseconds.
type state struct {
	Name string `json:"name"`

	// Attempts counts the orders since the last success. An order is counted, and NextAttempt is
	// set, before the CA is contacted, so that a crash cannot bypass the backoff.
	Attempts    int    `json:"attempts,omitempty"`
	NextAttempt int64  `json:"nextAttempt,omitempty"`
	Error       string `json:"error,omitempty"` // error of the last failed order

	Lease        string `json:"lease,omitempty"` // random ID of the order in progress
	LeaseExpires int64  `json:"leaseExpires,omitempty"`
	Token        string `json:"token,omitempty"` // token of the pending challenge
	Response     string `json:"response,omitempty"`

	RenewAt   int64    `json:"renewAt,omitempty"`
	NextCheck int64    `json:"nextCheck,omitempty"` // time of the next request for renewal information
	Window    [2]int64 `json:"window,omitzero"`     // renewal window that the CA suggested
}

// nameRecord is the decoded record of one host name at one CA.
type nameRecord struct {
	state

	revision entity.ID
	sealed   []byte           // encrypted keyPair
	cert     *tls.Certificate // nil if there is no certificate or this node cannot decrypt it
	certErr  error            // reason why sealed cannot be used
}

// keyPair is the encrypted part of a name's record, encoded in DER.
type keyPair struct {
	Key   []byte   // PKCS #8
	Chain [][]byte // leaf first
}

func (r *nameRecord) isOrdering(now time.Time) bool { return now.UnixMilli() < r.LeaseExpires }

func (r *nameRecord) isOrderDue(now time.Time) bool {
	return !r.isOrdering(now) && now.UnixMilli() >= r.NextAttempt && (r.cert == nil || now.UnixMilli() >= r.RenewAt)
}

func (r *nameRecord) isCheckDue(now time.Time) bool {
	return r.cert != nil && now.UnixMilli() >= r.NextCheck && now.UnixMilli() < r.RenewAt
}

// recordName includes the directory URL, so that nodes that disagree about the CA during a rolling
// restart do not keep replacing each other's certificates.
func (m *Manager) recordName(host string) string {
	return namePrefix + hash(m.cfg.Directory+" "+host)
}

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

func (m *Manager) decode(stored *entity.NamedRecord) (*nameRecord, error) {
	r := &nameRecord{revision: stored.Revision, sealed: bytes.Clone(stored.Sealed)}
	if err := json.Unmarshal(stored.Value, &r.state); err != nil {
		return nil, fmt.Errorf("decode certificate record: %w", err)
	}
	if len(r.sealed) > 0 {
		r.cert, r.certErr = m.openCertificate(r.Name, r.sealed)
	}
	return r, nil
}

func (m *Manager) sealCertificate(key *ecdsa.PrivateKey, chain [][]byte) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode private key: %w", err)
	}
	plain, err := asn1.Marshal(keyPair{Key: der, Chain: chain})
	if err != nil {
		return nil, fmt.Errorf("encode certificate: %w", err)
	}
	return m.parts.Sealer.Seal(entity.ID{}, entity.RecordSealKind, plain)
}

// openCertificate decrypts a key pair and checks that it is valid for the host name.
func (m *Manager) openCertificate(name string, sealed []byte) (*tls.Certificate, error) {
	plain, err := m.parts.Sealer.Open(entity.ID{}, entity.RecordSealKind, sealed)
	if err != nil {
		return nil, fmt.Errorf("decrypt certificate: %w", err)
	}
	var pair keyPair
	if _, err := asn1.Unmarshal(plain, &pair); err != nil || len(pair.Chain) == 0 {
		return nil, errors.New("certificate chain is empty or malformed")
	}
	key, err := parseKey(pair.Key)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(pair.Chain[0])
	if err != nil {
		return nil, fmt.Errorf("parse certificate: %w", err)
	}
	if !key.PublicKey.Equal(leaf.PublicKey) || leaf.VerifyHostname(name) != nil {
		return nil, errors.New("certificate does not match its host name or private key")
	}
	return &tls.Certificate{Certificate: pair.Chain, PrivateKey: key, Leaf: leaf}, nil
}

func parseKey(der []byte) (*ecdsa.PrivateKey, error) {
	parsed, err := x509.ParsePKCS8PrivateKey(der)
	if key, ok := parsed.(*ecdsa.PrivateKey); ok && err == nil {
		return key, nil
	}
	return nil, errors.New("malformed private key")
}

// readLocal calls read with a view of the local replica of the system partition.
func (m *Manager) readLocal(read func(*storage.View) error) error {
	view, err := m.parts.Node.LocalView(entity.System)
	if err != nil {
		return err
	}
	return cluster.WithView(view, read)
}

// readRecords updates m.loaded from the local replica.
func (m *Manager) readRecords() error {
	loaded, hasNewCertificate := make(map[string]*nameRecord, len(m.loaded)), false
	lower := tables.Records.In(entity.Management).Key(entity.System, namePrefix)
	err := m.readLocal(func(v *storage.View) error {
		return v.Each(lower, append(bytes.Clone(lower), 0xff), func(key, value []byte) error {
			name, stored, err := tables.Decode(tables.Records.In(entity.Management), key, value)
			if err != nil || stored.Expired(time.Now().UnixMilli()) {
				return err
			}
			previous := m.loaded[name]
			if previous != nil && previous.revision == stored.Revision {
				loaded[name] = previous
				return nil
			}
			if len(stored.Sealed) > 0 && (previous == nil || !bytes.Equal(previous.sealed, stored.Sealed)) {
				hasNewCertificate = true
			}
			loaded[name], err = m.decode(&stored)
			return err
		})
	})
	if err != nil {
		return err
	}
	// A node that restarts without a quorum cannot replay its log, so it can serve only the
	// certificates that were flushed.
	if hasNewCertificate {
		err = m.parts.Node.FlushRegistry()
	}
	m.loaded = loaded
	return err
}

// read returns a record as of now, or the zero record if it is absent or has expired. It needs a
// quorum.
func (m *Manager) read(ctx context.Context, name string) (stored entity.NamedRecord, err error) {
	ctx = entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})
	err = cluster.Read(ctx, m.parts.Node, entity.Management, func(v *storage.View) (err error) {
		stored, _, err = tables.Records.In(entity.Management).Get(v, name)
		return err
	})
	if stored.Expired(time.Now().UnixMilli()) {
		stored = entity.NamedRecord{}
	}
	return stored, err
}

// swap replaces a record. It returns a Conflict error unless the record has the expected revision.
func (m *Manager) swap(ctx context.Context, name string, expect entity.ID, next entity.NamedRecord) error {
	next.Revision = entity.NewID()
	op := command.ChangeRecords{Changes: []command.RecordChange{{Name: name, Expect: expect, Record: &next}}}
	_, err := cluster.Do(ctx, m.parts.Node, command.Unrestricted(), entity.Management, op)
	return err
}

// update applies change to the current record of a host name and stores the result. It calls change
// again after a concurrent modification, and stores nothing if change returns an error.
func (m *Manager) update(ctx context.Context, host string, change func(r *nameRecord, now time.Time) error) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	for {
		stored, err := m.read(ctx, m.recordName(host))
		if err != nil {
			return err
		}
		r, now := &nameRecord{state: state{Name: host}}, time.Now()
		if !stored.Revision.IsZero() {
			if r, err = m.decode(&stored); err != nil {
				return err
			}
		}
		if err := change(r, now); err != nil {
			return err
		}
		next := entity.NamedRecord{Expires: max(stored.Expires, now.Add(retention).UnixMilli()), Sealed: r.sealed}
		if r.cert != nil {
			next.Expires = max(next.Expires, r.cert.Leaf.NotAfter.Add(retention).UnixMilli())
		}
		if next.Value, err = json.Marshal(r.state); err != nil {
			return fmt.Errorf("encode certificate record: %w", err)
		}
		if err := m.swap(ctx, m.recordName(host), stored.Revision, next); !fault.Is(err, fault.Conflict) || ctx.Err() != nil {
			return err
		}
	}
}

// accountKey returns the cluster's key for the CA, and creates it if necessary. It also replaces a
// key that cannot be decrypted, because a new account works as well as the lost one.
func (m *Manager) accountKey(ctx context.Context) (*ecdsa.PrivateKey, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	for name := accountPrefix + hash(m.cfg.Directory); ; {
		stored, err := m.read(ctx, name)
		if err != nil {
			return nil, err
		}
		if len(stored.Sealed) > 0 {
			der, err := m.parts.Sealer.Open(entity.ID{}, entity.RecordSealKind, stored.Sealed)
			if err == nil {
				return parseKey(der)
			}
			m.log.Warn("failed to decrypt ACME account key; creating a new account", "error", err)
		}
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return nil, fmt.Errorf("generate key: %w", err)
		}
		der, err := x509.MarshalPKCS8PrivateKey(key)
		if err != nil {
			return nil, fmt.Errorf("encode key: %w", err)
		}
		next := entity.NamedRecord{Expires: math.MaxInt64, Value: []byte("{}")}
		if next.Sealed, err = m.parts.Sealer.Seal(entity.ID{}, entity.RecordSealKind, der); err != nil {
			return nil, err
		}
		if err := m.swap(ctx, name, stored.Revision, next); !fault.Is(err, fault.Conflict) || ctx.Err() != nil {
			return key, err
		}
	}
}

// ChallengeResponse returns the response to the pending HTTP-01 challenge with the given token for
// a lowercase host name, or "" if there is no such challenge.
func (m *Manager) ChallengeResponse(ctx context.Context, host, token string) (string, error) {
	if m.current.Load() == nil {
		return "", fault.New(fault.NoQuorum, "this node is starting; retry later")
	}
	var stored entity.NamedRecord
	response := func() string {
		var s state
		if json.Unmarshal(stored.Value, &s) != nil || s.Token != token {
			return ""
		}
		return s.Response
	}
	// The local replica normally has the challenge, because a change of the system partition is
	// acknowledged only after all responsive nodes have applied it.
	err := m.readLocal(func(v *storage.View) (err error) {
		stored, _, err = tables.Records.In(entity.Management).Get(v, m.recordName(host))
		return err
	})
	if response() == "" && m.IsApproved(host) {
		stored, err = m.read(ctx, m.recordName(host))
	}
	return response(), err
}
