package certificates

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	leaseDuration  = 10 * time.Second // time after which another node can take over an order
	orderTimeout   = 5 * time.Minute
	requestTimeout = 30 * time.Second // timeout for one request to the CA
	maxRetryAfter  = 7 * 24 * time.Hour

	maxResponseBytes = 1 << 20
	maxErrorBytes    = 400
	// maxSealedBytes leaves space in a record for the challenge and the error of a later renewal.
	maxSealedBytes = entity.MaxRecordSize - 1536
)

// retryDelays lists the delays after consecutive failed orders; the last one repeats. They allow
// five attempts in the first hour, which is the limit of Let's Encrypt for failed validations.
var retryDelays = [...]time.Duration{10 * time.Second, time.Minute, 5 * time.Minute, 15 * time.Minute, 45 * time.Minute, 2 * time.Hour, 4 * time.Hour}

func retryDelay(attempts int) time.Duration { return retryDelays[min(attempts, len(retryDelays))-1] }

// interruptedMessage is the error of an order whose lease has expired.
const interruptedMessage = "order was interrupted because its node stopped or lost its quorum"

var errLeaseLost = errors.New("another node has taken over the order")

// lease is the right to order the certificate of one name. It implements [acmez.Solver].
type lease struct {
	manager  *Manager
	name, id string
}

// update is like [Manager.update], but returns errLeaseLost if another order has replaced the
// lease. It extends the lease before it calls change.
func (l lease) update(ctx context.Context, change func(r *nameRecord, now time.Time)) error {
	return l.manager.update(ctx, l.name, func(r *nameRecord, now time.Time) error {
		if r.Lease != l.id {
			return errLeaseLost
		}
		r.LeaseExpires = now.Add(leaseDuration).UnixMilli()
		change(r, now)
		return nil
	})
}

// keep extends the lease until ctx is canceled. It cancels the order if the lease is lost or the
// name is no longer approved.
func (l lease) keep(ctx context.Context, cancel context.CancelCauseFunc) {
	for backoff.Sleep(ctx, leaseDuration/3) {
		if !l.manager.IsApproved(l.name) {
			cancel(errors.New("host name is no longer approved"))
		} else if err := l.update(ctx, func(*nameRecord, time.Time) {}); errors.Is(err, errLeaseLost) {
			cancel(err)
		}
	}
}

// Present replicates a challenge, so that every node can respond to it.
func (l lease) Present(ctx context.Context, c acme.Challenge) error {
	return l.update(ctx, func(r *nameRecord, _ time.Time) { r.Token, r.Response = c.Token, c.KeyAuthorization })
}

// CleanUp does nothing, because the challenge is removed when the order's result is stored.
func (lease) CleanUp(context.Context, acme.Challenge) error { return nil }

// order obtains a certificate if one is due and no other node is ordering it. A failed order is
// stored in the name's record, so order returns only errors of the record itself.
func (m *Manager) order(ctx context.Context, name string) error {
	l := lease{manager: m, name: name, id: rand.Text()}
	var replaces *x509.Certificate
	err := m.update(ctx, name, func(r *nameRecord, now time.Time) error {
		if !r.isOrderDue(now) {
			return errNoChange
		}
		if r.Lease != "" {
			r.Error = interruptedMessage
		}
		r.Attempts++
		r.NextAttempt = now.Add(retryDelay(r.Attempts)).UnixMilli()
		r.Lease, r.LeaseExpires = l.id, now.Add(leaseDuration).UnixMilli()
		// Naming the old certificate exempts a renewal from rate limits. Every second attempt omits
		// it, because the CA rejects the order if it does not associate it with the account.
		replaces = nil
		if r.cert != nil && r.Window != [2]int64{} && r.Attempts%2 == 1 {
			replaces = r.cert.Leaf
		}
		return nil
	})
	if err != nil {
		return err
	}
	m.log.Info("ordering certificate", "name", name, "directory", m.cfg.Directory)

	orderCtx, cancel := context.WithCancelCause(ctx)
	var keeping sync.WaitGroup
	keeping.Go(func() { l.keep(orderCtx, cancel) })
	transport := &caTransport{next: m.transport}
	sealed, failure := m.obtain(orderCtx, m.newClient(transport), l, replaces)
	if failure != nil && orderCtx.Err() != nil {
		failure = context.Cause(orderCtx)
	}
	cancel(nil)
	keeping.Wait()

	var cert *tls.Certificate
	if failure == nil {
		cert, failure = m.openCertificate(name, sealed)
	}
	if failure == nil {
		return m.install(ctx, name, cert, sealed)
	}
	if ctx.Err() != nil {
		return failure
	}
	m.log.Warn("failed to obtain certificate; retrying with backoff", "name", name, "error", failure)
	return l.update(ctx, func(r *nameRecord, now time.Time) {
		r.Lease = ""
		r.LeaseExpires = 0
		r.Token = ""
		r.Response = ""
		r.NextAttempt = now.Add(max(retryDelay(r.Attempts), transport.retryAfter)).UnixMilli()
		r.Error = errorText(failure)
	})
}

// errorText returns a message that is short enough for a record and safe to print on a terminal,
// although most of it comes from the CA.
func errorText(err error) string {
	text := err.Error()
	if problem, ok := errors.AsType[acme.Problem](err); ok && problem.Detail != "" {
		text = strings.TrimPrefix(problem.Type, acme.ProblemTypeNamespace) + ": " + problem.Detail
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' || strings.ContainsRune("<>&", r) {
			return ' '
		}
		return r
	}, text[:min(len(text), maxErrorBytes)])
}

// obtain runs an ACME order for a new private key, and returns the sealed key pair.
func (m *Manager) obtain(ctx context.Context, client *acme.Client, l lease, replaces *x509.Certificate) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	account, err := m.register(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("register ACME account: %w", err)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate private key: %w", err)
	}
	csr, err := acmez.NewCSR(key, []string{l.name})
	if err != nil {
		return nil, fmt.Errorf("create certificate request: %w", err)
	}
	params, err := acmez.OrderParametersFromCSR(account, csr)
	if err != nil {
		return nil, fmt.Errorf("create order: %w", err)
	}
	params.Replaces = replaces
	issuer := acmez.Client{Client: client, ChallengeSolvers: map[string]acmez.Solver{acme.ChallengeTypeHTTP01: l}}
	chains, err := issuer.ObtainCertificate(ctx, params)
	if err != nil {
		return nil, fmt.Errorf("order certificate: %w", err)
	}
	if len(chains) == 0 {
		return nil, errors.New("CA returned no certificate")
	}
	var chain [][]byte
	for block, rest := pem.Decode(chains[0].ChainPEM); block != nil; block, rest = pem.Decode(rest) {
		chain = append(chain, block.Bytes)
	}
	sealed, err := m.sealCertificate(key, chain)
	if err != nil {
		return nil, err
	}
	if len(sealed) > maxSealedBytes {
		return nil, fmt.Errorf("certificate chain and key must be at most %d bytes (got %d)", maxSealedBytes, len(sealed))
	}
	return sealed, nil
}

// register returns the account of the cluster's key. The CA creates it only if it does not exist.
func (m *Manager) register(ctx context.Context, client *acme.Client) (acme.Account, error) {
	key, err := m.accountKey(ctx)
	if err != nil {
		return acme.Account{}, err
	}
	var contact []string
	if m.cfg.Email != "" {
		contact = []string{"mailto:" + m.cfg.Email}
	}
	account, err := client.NewAccount(ctx, acme.Account{PrivateKey: key, Contact: slices.Clone(contact), TermsOfServiceAgreed: true})
	if err != nil {
		return account, err
	}
	if contact == nil || slices.Equal(account.Contact, contact) {
		return account, nil
	}
	if _, err := client.UpdateAccount(ctx, acme.Account{PrivateKey: key, Location: account.Location, Contact: contact}); err != nil {
		m.log.Warn("failed to update contact address of ACME account", "error", err)
	}
	return account, nil
}

// install stores an issued certificate. It does not need the lease and retries while there is no
// quorum, because discarding the certificate would waste the CA's rate limit.
func (m *Manager) install(ctx context.Context, name string, cert *tls.Certificate, sealed []byte) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	for {
		err := m.update(ctx, name, func(r *nameRecord, now time.Time) error {
			if r.cert != nil && r.cert.Leaf.NotBefore.After(cert.Leaf.NotBefore) {
				return errNoChange
			}
			// The delay prevents a loop if a new certificate is immediately due for renewal, for
			// example because a clock is wrong.
			delay := max(time.Second, min(24*time.Hour, cert.Leaf.NotAfter.Sub(cert.Leaf.NotBefore)/10))
			r.state = state{Name: name, RenewAt: afterLifetime(cert.Leaf, 2, 3), NextAttempt: now.Add(delay).UnixMilli()}
			r.cert, r.sealed = cert, sealed
			return nil
		})
		if err == nil {
			m.log.Info("obtained certificate", "name", name, "expires", cert.Leaf.NotAfter)
			return nil
		}
		isFinal := errors.Is(err, errNoChange) || fault.Is(err, fault.IllegalArgument)
		if isFinal || !backoff.Sleep(ctx, time.Second) {
			return err
		}
	}
}

// afterLifetime returns the time, in Unix milliseconds, at which the given fraction of a
// certificate's lifetime has passed.
func afterLifetime(leaf *x509.Certificate, numerator, denominator int64) int64 {
	start := leaf.NotBefore.UnixMilli()
	return start + (leaf.NotAfter.UnixMilli()-start)*numerator/denominator
}

// checkRenewalInfo moves the renewal into the window that the CA suggests (RFC 9773). A CA uses the
// window to spread its load, and to have certificates replaced before it revokes them.
func (m *Manager) checkRenewalInfo(ctx context.Context, name string) error {
	const retryInterval, defaultInterval, minInterval, maxInterval = time.Hour, 6 * time.Hour, time.Minute, 24 * time.Hour
	var leaf *x509.Certificate
	err := m.update(ctx, name, func(r *nameRecord, now time.Time) error {
		if !r.isCheckDue(now) {
			return errNoChange
		}
		leaf, r.NextCheck = r.cert.Leaf, now.Add(retryInterval).UnixMilli()
		return nil
	})
	if err != nil {
		return err
	}
	info, err := m.newClient(&caTransport{next: m.transport}).GetRenewalInfo(ctx, leaf)
	if err != nil {
		if !errors.Is(err, acme.ErrUnsupported) && ctx.Err() == nil {
			m.log.Warn("failed to read renewal information; keeping the renewal time", "name", name, "error", err)
		}
		return nil
	}
	return m.update(ctx, name, func(r *nameRecord, now time.Time) error {
		if r.cert == nil || !r.cert.Leaf.Equal(leaf) {
			return errNoChange
		}
		interval := defaultInterval
		if info.RetryAfter != nil {
			interval = min(max(info.RetryAfter.Sub(now), minInterval), maxInterval)
		}
		r.NextCheck = now.Add(interval).UnixMilli()
		if window := [2]int64{info.SuggestedWindow.Start.UnixMilli(), info.SuggestedWindow.End.UnixMilli()}; window != r.Window {
			// Always leave a quarter of the lifetime for retries.
			r.Window, r.RenewAt = window, min(info.SelectedTime.UnixMilli(), afterLifetime(leaf, 3, 4))
		}
		return nil
	})
}

func (m *Manager) newClient(transport *caTransport) *acme.Client {
	return &acme.Client{
		Directory:  m.cfg.Directory,
		UserAgent:  m.cfg.UserAgent,
		HTTPClient: &http.Client{Transport: transport, Timeout: requestTimeout},
	}
}

// caTransport sends the sequential requests of one job. It limits the size of responses, and
// records the Retry-After header of error responses, which the ACME library does not report.
type caTransport struct {
	next       http.RoundTripper
	retryAfter time.Duration
}

// RoundTrip implements [http.RoundTripper].
func (t *caTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusServiceUnavailable {
		header := resp.Header.Get("Retry-After")
		if seconds, err := strconv.ParseUint(header, 10, 32); err == nil {
			t.retryAfter = min(time.Duration(seconds)*time.Second, maxRetryAfter)
		} else if at, err := http.ParseTime(header); err == nil {
			t.retryAfter = min(time.Until(at), maxRetryAfter)
		}
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponseBytes)
	return resp, nil
}
