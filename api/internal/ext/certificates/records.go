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
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// The state is stored in ownerless records of the registry, which docs/format/state.md describes.
var (
	accountRecords = records.Declare[struct{}]("acme-account/", records.Unlimited)
	nameRecords    = records.Declare[state]("certificate/", records.Unlimited)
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

// recordKey includes the directory URL, so that nodes that disagree about the CA during a rolling
// restart do not keep replacing each other's certificates.
func (m *Manager) recordKey(host string) string {
	return hash(m.cfg.Directory + " " + host)
}

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

func (m *Manager) decode(stored *records.Record[state]) *nameRecord {
	r := &nameRecord{state: stored.Value, revision: stored.Revision, sealed: stored.Sealed}
	if len(r.sealed) > 0 {
		r.cert, r.certErr = m.openCertificate(r.Name, r.sealed)
	}
	return r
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
	var secret records.Header
	err = secret.Seal(m.parts.Sealer, plain)
	return secret.Sealed, err
}

// openCertificate decrypts a key pair and checks that it is valid for the host name.
func (m *Manager) openCertificate(name string, sealed []byte) (*tls.Certificate, error) {
	secret := records.Header{Sealed: sealed}
	plain, err := secret.Open(m.parts.Sealer)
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
	loaded := make(map[string]*nameRecord, len(m.loaded))
	hasNewCertificate := false
	err := m.readLocal(func(v *storage.View) error {
		return nameRecords.Scan(v, entity.Management, records.Page{}, func(stored *records.Header) error {
			previous := m.loaded[stored.Key]
			if previous != nil && previous.revision == stored.Revision {
				loaded[stored.Key] = previous
				return nil
			}
			if len(stored.Sealed) > 0 && (previous == nil || !bytes.Equal(previous.sealed, stored.Sealed)) {
				hasNewCertificate = true
			}
			r, err := nameRecords.Read(v, entity.Management, stored.Key)
			loaded[stored.Key] = m.decode(&r)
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

// update applies change to the current record of a host name and stores the result. It calls change
// again after a concurrent modification, and stores nothing if change returns an error.
func (m *Manager) update(ctx context.Context, host string, change func(r *nameRecord, now time.Time) error) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	store := records.Latest(ctx, m.parts.Node)
	return nameRecords.Update(store, entity.Management, m.recordKey(host), func(stored *records.Record[state]) error {
		stored.Value.Name = host
		r, now := m.decode(stored), time.Now()
		if err := change(r, now); err != nil {
			return err
		}
		stored.Value, stored.Sealed = r.state, r.sealed
		stored.Expires = max(stored.Expires, now.Add(retention).UnixMilli())
		if r.cert != nil {
			stored.Expires = max(stored.Expires, r.cert.Leaf.NotAfter.Add(retention).UnixMilli())
		}
		return nil
	})
}

// accountKey returns the cluster's key for the CA, and creates it if necessary. It also replaces a
// key that cannot be decrypted, because a new account works as well as the lost one.
func (m *Manager) accountKey(ctx context.Context) (*ecdsa.PrivateKey, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	var der []byte
	store := records.Latest(ctx, m.parts.Node)
	err := accountRecords.Update(store, entity.Management, hash(m.cfg.Directory), func(r *records.Record[struct{}]) (err error) {
		if len(r.Sealed) > 0 {
			if der, err = r.Open(m.parts.Sealer); err == nil {
				return errNoChange
			}
			m.log.Warn("failed to decrypt ACME account key; creating a new account", "error", err)
		}
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return fmt.Errorf("generate key: %w", err)
		}
		if der, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
			return fmt.Errorf("encode key: %w", err)
		}
		return r.Seal(m.parts.Sealer, der)
	})
	if err != nil && !errors.Is(err, errNoChange) {
		return nil, err
	}
	return parseKey(der)
}

// ChallengeResponse returns the response to the pending HTTP-01 challenge with the given token for
// a lowercase host name, or "" if there is no such challenge.
func (m *Manager) ChallengeResponse(ctx context.Context, host, token string) (string, error) {
	if m.current.Load() == nil {
		return "", fault.New(fault.NoQuorum, "this node is starting; retry later")
	}
	var stored records.Record[state]
	// The local replica normally has the challenge, because a change of the system partition is
	// acknowledged only after all responsive nodes have applied it.
	err := m.readLocal(func(v *storage.View) (err error) {
		stored, err = nameRecords.Read(v, entity.Management, m.recordKey(host))
		return err
	})
	if stored.Value.responseTo(token) == "" && m.IsApproved(host) {
		stored, err = nameRecords.Get(records.Latest(ctx, m.parts.Node), entity.Management, m.recordKey(host))
	}
	return stored.Value.responseTo(token), err
}

func (s *state) responseTo(token string) string {
	if s.Token != token {
		return ""
	}
	return s.Response
}
