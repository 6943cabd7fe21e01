// Package certificates obtains and renews TLS certificates from an ACME certificate authority (CA).
//
// All state is stored in the system partition: the account key, and one record per host name with
// the certificate, the pending HTTP-01 challenge and the retry schedule. A node orders a
// certificate only while it holds the lease in that record, which it takes by compare-and-swap.
// Every node polls its local replica and serves handshakes from memory, so a handshake needs
// neither a quorum nor the CA.
package certificates

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// maxJobs is the maximum number of names for which one node contacts the CA concurrently.
	maxJobs = 32
	// storeRetryDelay is the delay before a node retries a name after it failed to read or
	// change the name's record, for example without a quorum.
	storeRetryDelay = 3 * time.Second
)

// Config configures a [Manager].
type Config struct {
	// The first of Domains is used for clients that do not send a server name.
	Domains   []string `key:"domain" help:"public host names of the API; the node serves them over HTTPS with certificates from --acme-directory, whose terms of service you accept"`
	Directory string   `key:"acme-directory" default:"https://acme-v02.api.letsencrypt.org/directory" requires:"domain" help:"directory URL of the ACME certificate authority for --domain"`
	Email     string   `key:"acme-email" requires:"domain" help:"contact address of the ACME account (default: none)"`

	Roots     *x509.CertPool // authorities trusted for connections to the CA; nil selects the system's
	UserAgent string
	// PollInterval is the interval between checks of the local replica and of the approved names.
	// The default is one second.
	PollInterval time.Duration
}

// Node is the part of a cluster node that a [Manager] uses.
type Node interface {
	cluster.Node
	LocalView(p entity.Partition) (*storage.View, error)
	FlushRegistry() error
}

// Parts holds the dependencies of a [Manager].
type Parts struct {
	Node   Node
	Sealer records.Sealer
	// Names, which may be nil, returns the approved host names in addition to Config.Domains, and
	// the retired names, whose stored certificates are served but not renewed. It should read the
	// local replica, because these names are not served until it has succeeded.
	Names func(ctx context.Context) (approved, retired []string, err error)
	// Paused, which may be nil, reports whether the cluster is a restored copy that has not been
	// resumed.
	Paused func() bool
}

// Manager keeps the certificates of a set of host names current. It is safe for concurrent use.
type Manager struct {
	cfg       Config
	log       *slog.Logger
	transport *http.Transport
	parts     Parts // valid once current is not nil

	current atomic.Pointer[snapshot] // nil until Start is called
	// retiredCerts holds the certificates of the retired names, by name.
	retiredCerts atomic.Pointer[map[string]*tls.Certificate]

	stop    context.CancelFunc
	running sync.WaitGroup

	// These fields belong to the polling goroutine.
	additional []string               // approved names of the last result of Parts.Names
	retired    []string               // retired names of that result
	loaded     map[string]*nameRecord // records of the last poll, by record name
	pollError  string                 // last error that was logged

	mu struct {
		sync.Mutex
		busy   map[string]bool  // names for which a job is running
		errors map[string]error // errors of jobs that could not be stored in the name's record
	}
}

// snapshot is an immutable view of the approved names.
type snapshot map[string]hostState

type hostState struct {
	record *nameRecord // record for the configured CA; never nil
	// served is the certificate for handshakes, or nil. It is from another CA if the operator has
	// changed the directory URL and the new CA has not issued a certificate yet.
	served *tls.Certificate
}

// New returns a manager that rejects all handshakes until [Manager.Start] is called.
func New(cfg Config, log *slog.Logger) *Manager {
	cfg.PollInterval = cmp.Or(cfg.PollInterval, time.Second)
	m := &Manager{cfg: cfg, log: log.With("part", "certificates"), stop: func() {}}
	m.transport = &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		TLSClientConfig:        &tls.Config{RootCAs: cfg.Roots, MinVersion: tls.VersionTLS12},
		IdleConnTimeout:        requestTimeout,
		MaxResponseHeaderBytes: 64 << 10,
	}
	m.mu.busy = map[string]bool{}
	m.mu.errors = map[string]error{}
	return m
}

// Start loads the certificates from the local replica, and starts obtaining and renewing them in
// the background. It does not need a quorum. The caller must call [Manager.Close].
func (m *Manager) Start(ctx context.Context, parts Parts) {
	m.parts = parts
	m.poll(ctx)
	ctx, m.stop = context.WithCancel(context.WithoutCancel(ctx))
	m.running.Go(func() {
		for {
			m.startJobs(ctx)
			if !backoff.Sleep(ctx, m.cfg.PollInterval) {
				return
			}
			m.poll(ctx)
		}
	})
}

// Close cancels the orders in progress and waits for them to stop.
func (m *Manager) Close() {
	m.stop()
	m.running.Wait()
	m.transport.CloseIdleConnections()
}

// TLSConfig returns a server configuration that presents the manager's certificates.
func (m *Manager) TLSConfig() *tls.Config {
	return &tls.Config{GetCertificate: m.certificate, MinVersion: tls.VersionTLS12}
}

func (m *Manager) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := cmp.Or(strings.ToLower(hello.ServerName), m.cfg.Domains[0])
	if cert := m.snapshot()[name].served; cert != nil {
		return cert, nil
	}
	if certs := m.retiredCerts.Load(); certs != nil && (*certs)[name] != nil {
		return (*certs)[name], nil
	}
	return nil, fmt.Errorf("no certificate for %.255q", name)
}

// IsApproved reports whether the manager is responsible for the lowercase host name.
func (m *Manager) IsApproved(name string) bool {
	_, ok := m.snapshot()[name]
	return ok || slices.Contains(m.cfg.Domains, name)
}

func (m *Manager) snapshot() snapshot {
	if s := m.current.Load(); s != nil {
		return *s
	}
	return nil
}

// poll publishes a new snapshot. If the names or the records cannot be read, it uses their previous
// values.
func (m *Manager) poll(ctx context.Context) {
	var message string
	if err := errors.Join(m.readNames(ctx), m.readRecords()); err != nil && ctx.Err() == nil {
		message = err.Error()
		if message != m.pollError {
			m.log.Warn("failed to read certificates; retrying", "error", err)
		}
	}
	m.pollError = message

	next := snapshot{}
	for _, name := range slices.Concat(m.cfg.Domains, m.additional) {
		r := m.loaded[m.recordKey(name)]
		if r == nil {
			r = &nameRecord{state: state{Name: name}}
		}
		h := hostState{record: r, served: r.cert}
		if r.certErr != nil { // Another node may have sealed the record with a key that this node lacks.
			h.served = m.snapshot()[name].served
		}
		next[name] = h
	}
	for _, r := range m.loaded {
		h, approved := next[r.Name]
		if !approved || h.record.cert != nil || r.cert == nil {
			continue
		}
		if h.served == nil || r.cert.Leaf.NotAfter.After(h.served.Leaf.NotAfter) {
			next[r.Name] = hostState{record: h.record, served: r.cert}
		}
	}
	retired := map[string]*tls.Certificate{}
	for _, name := range m.retired {
		if r := m.loaded[m.recordKey(name)]; r != nil {
			retired[name] = r.cert
		}
	}
	m.retiredCerts.Store(&retired)
	m.current.Store(&next)
}

func (m *Manager) readNames(ctx context.Context) error {
	if m.parts.Names == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	names, retired, err := m.parts.Names(ctx)
	if err != nil {
		return fmt.Errorf("list approved host names: %w", err)
	}
	m.retired = retired
	// No CA issues certificates for development names such as app.localhost.
	m.additional = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return CheckName(name) != nil })
	return nil
}

// startJobs starts the orders and the requests for renewal information that are due. Names with
// fewer failures come first, so that failing names cannot use up all jobs.
func (m *Manager) startJobs(ctx context.Context) {
	hosts, now := m.snapshot(), time.Now()
	var due []*nameRecord
	paused := m.parts.Paused != nil && m.parts.Paused()
	for name, h := range hosts {
		if paused && !m.ordersWhilePaused(name, h.served, now) {
			continue
		}
		if h.record.isOrderDue(now) || h.record.isCheckDue(now) {
			due = append(due, h.record)
		}
	}
	slices.SortFunc(due, func(a, b *nameRecord) int { return cmp.Compare(a.Attempts, b.Attempts) })

	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.mu.errors, func(name string, _ error) bool {
		return !slices.ContainsFunc(due, func(r *nameRecord) bool { return r.Name == name })
	})
	for _, r := range due {
		limit := maxJobs
		if r.Attempts > 0 {
			limit /= 2
		}
		if m.mu.busy[r.Name] || len(m.mu.busy) >= limit {
			continue
		}
		m.mu.busy[r.Name] = true
		job := m.checkRenewalInfo
		if r.isOrderDue(now) {
			job = m.order
		}
		m.running.Go(func() { m.runJob(ctx, r.Name, job) })
	}
}

// ordersWhilePaused reports whether a paused cluster contacts the CA for a name, given the
// certificate that it serves, if any. A restored copy shares its account with the original, to
// which the names probably still point, so its failed orders would use up the original's rate
// limits. It orders only the certificates without which it cannot serve its own API.
func (m *Manager) ordersWhilePaused(name string, served *tls.Certificate, now time.Time) bool {
	return slices.Contains(m.cfg.Domains, name) && (served == nil || now.After(served.Leaf.NotAfter))
}

func (m *Manager) runJob(ctx context.Context, name string, job func(context.Context, string) error) {
	if err := job(ctx, name); err != nil && !errors.Is(err, errNoChange) && ctx.Err() == nil {
		m.mu.Lock()
		_, repeated := m.mu.errors[name]
		m.mu.errors[name] = err
		m.mu.Unlock()
		if !repeated {
			m.log.Warn("failed to update certificate record; retrying", "name", name, "error", err)
		}
		backoff.Sleep(ctx, storeRetryDelay)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.mu.busy, name)
}

// CheckName returns an error unless name is a lowercase DNS name that the HTTP-01 challenge can
// validate.
func CheckName(name string) error {
	labels := strings.Split(name, ".")
	last := labels[len(labels)-1]
	switch {
	case strings.Contains(name, "*"):
		return fmt.Errorf("host name must not contain a wildcard (got %q)", name)
	case len(name) > 253 || slices.ContainsFunc(labels, isInvalidLabel):
		return fmt.Errorf("host name must consist of lowercase ASCII letters, digits, dashes and dots, without a scheme, port or path (got %q)", name)
	case len(labels) < 2 || last == "localhost" || strings.Trim(last, "0123456789") == "":
		return fmt.Errorf("host name must be a fully qualified DNS name, not an IP address or a local name (got %q)", name)
	}
	return nil
}

func isInvalidLabel(label string) bool {
	return label == "" || len(label) > 63 || strings.Trim(label, "-") != label ||
		strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-") != ""
}
