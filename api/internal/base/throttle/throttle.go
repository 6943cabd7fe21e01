// Package throttle rate-limits accounts and IP addresses after too many wrong passwords or
// unauthenticated email requests. Each node keeps its own bounded set of counters in memory.
//
// All addresses of a [fairshare.Site] count as one address, because one subscriber can control
// them. Only the trust that follows a sign-in is limited to a [fairshare.Address].
package throttle

import (
	"cmp"
	"context"
	"crypto/sha256"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// account identifies an account by its application and the normalized name used in the attempt.
type account struct {
	app  entity.AppID
	name [sha256.Size]byte // a hash, so that a counter retains no part of the request
}

func accountOf(app entity.AppID, name string) account {
	return account{app, sha256.Sum256([]byte(casefold.String(strings.TrimSpace(name))))}
}

// counterKey identifies a counter of failed attempts. A counter belongs to an account, to an IP
// address, or to a combination of the two. The last kind is used for addresses from which the
// account has signed in before.
type counterKey struct {
	account account
	from    fairshare.Client
	first   bool // whether this is the account's counter for the first attempts of other addresses
	prefix  bool // whether from is an IPv6 site, which has the same value as its first /64
}

// Each IP address has firstAttempts attempts per account and firstAttemptsWindow that other
// addresses can throttle only with their own first attempts.
const (
	firstAttempts       = 3
	firstAttemptsWindow = 24 * time.Hour
)

// Throttle applies exponential backoff to an account after repeated wrong passwords. It does the
// same for an IP address, using a higher threshold that counts failures across all accounts. It
// treats unknown accounts like existing ones and tracks a bounded number of counters.
//
// Attempts from an IP address that has signed in to the account before are counted separately, so
// that an attacker cannot lock the owner out. So are the first attempts of any other address, so
// that an attacker needs many addresses to keep the owner from signing in at a new one. A Throttle
// is safe for concurrent use.
type Throttle struct {
	after, addressAfter int
	maxDelay            time.Duration
	max                 int
	mu                  struct {
		sync.Mutex
		failures map[counterKey]failures
		trusted  map[counterKey]trust
		first    map[counterKey]windowCount // first attempts, by account and IP address
	}
}

// trust describes an IP address that has signed in to an account.
type trust struct {
	site       fairshare.Client
	credential [sha256.Size]byte // hash of the argument of [Throttle.Trust], or zero
}

type failures struct {
	count   int
	pending int // number of comparisons in progress
	last    time.Time
	until   time.Time
}

// burstFactor limits the concurrent password comparisons for one account or IP address to this
// multiple of the failure threshold. It is greater than 1 so that many clients can sign in to one
// account at the same time.
const burstFactor = 5

// resetAfter is the time after the last failure at which a counter is reset.
const resetAfter = 15 * time.Minute

// New returns a Throttle. The first two arguments are the numbers of failures after which backoff
// starts for an account and for an IP address, respectively. The backoff never exceeds maxDelay.
// The Throttle keeps at most max failure counters, and remembers at most max pairs of account and
// IP address from successful sign-ins.
func New(after, addressAfter int, maxDelay time.Duration, max int) *Throttle {
	t := &Throttle{after: after, addressAfter: addressAfter, maxDelay: maxDelay, max: max}
	t.mu.failures = make(map[counterKey]failures)
	t.mu.trusted = make(map[counterKey]trust)
	t.mu.first = make(map[counterKey]windowCount)
	return t
}

// attempt is a password comparison in progress and the counters that it affects.
type attempt struct {
	account account
	keys    []counterKey
	after   []int // failure threshold for each element of keys
	from    fairshare.Client
	site    fairshare.Client

	credential [sha256.Size]byte // see trust
}

func newAttempt(a account, from netip.Addr) attempt {
	return attempt{account: a, from: fairshare.Address(from), site: fairshare.Site(from)}
}

// start registers an attempt, or returns a TooManyRequests error if the account or IP address is
// throttled. After a successful start, the caller must report the result with finish.
//
// The number of concurrent attempts is limited, because an attacker could otherwise make many
// guesses in parallel before the first failure is counted. A counter that has reached its threshold
// allows only one attempt at a time.
func (t *Throttle) start(a account, from netip.Addr, now time.Time) (attempt, error) {
	at := newAttempt(a, from)
	t.mu.Lock()
	defer t.mu.Unlock()
	at.keys = []counterKey{{account: a}}
	at.after = []int{t.after}
	if at.from != (fairshare.Client{}) {
		pair, address := counterKey{account: a, from: at.site}, counterKey{from: at.site, prefix: from.Unmap().Is6()}
		if _, trusted := t.mu.trusted[counterKey{account: a, from: at.from}]; trusted {
			// Failures elsewhere in the site must not throttle a trusted address.
			at.keys[0], address = pair, counterKey{from: at.from}
		} else {
			at.keys[0].first = t.firstAttemptsOf(pair, now).count < firstAttempts
		}
		at.keys, at.after = append(at.keys, address), append(at.after, t.addressAfter)
	}
	err := t.admit(&at, now)
	if err == nil {
		t.countFirstAttempt(&at, 1, now)
	}
	return at, err
}

// firstAttemptsOf returns the first attempts of an IP address for an account in the current window.
func (t *Throttle) firstAttemptsOf(pair counterKey, now time.Time) windowCount {
	if w := t.mu.first[pair]; now.Sub(w.start) < firstAttemptsWindow {
		return w
	}
	return windowCount{start: now}
}

// countFirstAttempt adds n to the first attempts of an IP address, if at is one of them.
func (t *Throttle) countFirstAttempt(at *attempt, n int, now time.Time) {
	if len(at.keys) == 0 || !at.keys[0].first {
		return
	}
	pair := counterKey{account: at.account, from: at.site}
	w := t.firstAttemptsOf(pair, now)
	delete(t.mu.first, pair)
	w.count += n
	if w.count > 0 {
		evictIfFull(t.mu.first, t.max)
		t.mu.first[pair] = w
	}
}

func (t *Throttle) admit(at *attempt, now time.Time) error {
	for i, key := range at.keys {
		f, after := t.mu.failures[key], at.after[i]
		// Expired failures must not count, or attempts that are never decided could prolong the limit.
		oneAtATime := f.count >= after && now.Sub(f.last) <= resetAfter
		tooManyPending := (oneAtATime && f.pending > 0) || f.pending >= burstFactor*after
		if now.Before(f.until) || tooManyPending {
			return fault.New(fault.TooManyRequests, "too many failed sign-in attempts; try again later")
		}
	}
	for _, key := range at.keys {
		f, known := t.mu.failures[key]
		if !known {
			evictIfFull(t.mu.failures, t.max)
		}
		f.pending++
		t.mu.failures[key] = f
	}
	return nil
}

// evictIfFull deletes an arbitrary entry if m has at least limit entries.
func evictIfFull[K comparable, V any](m map[K]V, limit int) {
	if len(m) < limit {
		return
	}
	for victim := range m {
		delete(m, victim)
		return
	}
}

// outcome is the result of a password comparison.
type outcome byte

const (
	undecided outcome = iota // the comparison did not complete
	succeeded
	failed
)

// finish records the outcome of an attempt. A success resets the account's failure count. It does
// not reset the IP address's count, because an attacker could then clear that count by signing in
// to their own account.
func (t *Throttle) finish(at *attempt, o outcome, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, key := range at.keys {
		f := t.mu.failures[key]
		f.pending = max(0, f.pending-1)
		switch {
		case o == succeeded && i == 0:
			f = failures{pending: f.pending}
		case o == failed:
			f = t.recordFailure(f, at.after[i], now)
		}
		if f.pending == 0 && f.count == 0 {
			delete(t.mu.failures, key)
			continue
		}
		t.mu.failures[key] = f
	}
	if o != failed {
		t.countFirstAttempt(at, -1, now)
	} else if at.keys[0].first { // First attempts must not raise the account's threshold.
		all := counterKey{account: at.account}
		f, known := t.mu.failures[all]
		if !known {
			evictIfFull(t.mu.failures, t.max)
		}
		t.mu.failures[all] = t.recordFailure(f, t.after, now)
	}
	if o == succeeded && at.from != (fairshare.Client{}) {
		pair := counterKey{account: at.account, from: at.from}
		known, trusted := t.mu.trusted[pair]
		if !trusted && len(t.mu.trusted) >= t.max {
			t.evictTrusted(at.site)
		}
		t.mu.trusted[pair] = trust{at.site, cmp.Or(at.credential, known.credential)}
	}
}

// evictTrusted makes room for a pair with an address of the given site. A site that has many pairs
// displaces its own, and the superuser's are displaced last, because it has no password reset.
func (t *Throttle) evictTrusted(site fairshare.Client) {
	const pairsPerAddress = 64
	superuser := accountOf(entity.Management, entity.SuperuserID.String())
	var victim counterKey
	own := 0
	for pair, known := range t.mu.trusted {
		if victim == (counterKey{}) || pair.account != superuser {
			victim = pair
		}
		if known.site == site && pair.account != superuser {
			own++
			if own == pairsPerAddress {
				break
			}
		}
	}
	delete(t.mu.trusted, victim)
}

// recordFailure returns f updated with one more failure and the resulting backoff.
func (t *Throttle) recordFailure(f failures, after int, now time.Time) failures {
	if now.Sub(f.last) > resetAfter {
		f = failures{pending: f.pending}
	}
	f.count++
	f.last = now
	if over := f.count - after; over >= 0 {
		f.until = now.Add(min(time.Second<<min(over, 20), t.maxDelay))
	}
	return f
}

// Try calls compare to verify a password or PIN of an account, and records the result. It returns a
// TooManyRequests error without calling compare if the account or the client's IP address is
// throttled. The who argument identifies the account, and must be the same regardless of which of
// the account's names the client used.
func (t *Throttle) Try(ctx context.Context, app entity.AppID, who string, compare func() (bool, error)) (bool, error) {
	at, err := t.start(accountOf(app, who), auth.AddressOf(ctx), time.Now())
	if err != nil {
		return false, err
	}
	o := undecided
	defer func() { t.finish(&at, o, time.Now()) }()
	ok, err := compare()
	if err != nil {
		return false, err
	}
	o = failed
	if ok {
		o = succeeded
	}
	return ok, nil
}

// Trust treats the client's IP address as if it had signed in to an account. The client must have
// shown by other means that it owns the account. credential is the stored form of the secret that
// the client has presented, or nil.
func (t *Throttle) Trust(ctx context.Context, app entity.AppID, who string, credential []byte) {
	at := newAttempt(accountOf(app, who), auth.AddressOf(ctx))
	if len(credential) > 0 {
		at.credential = sha256.Sum256(credential)
	}
	t.finish(&at, succeeded, time.Now())
}

// Trusts reports whether credential is the last one that [Throttle.Trust] has recorded for an
// account and the client's IP address.
func (t *Throttle) Trusts(ctx context.Context, app entity.AppID, who string, credential []byte) bool {
	pair, sum := counterKey{account: accountOf(app, who), from: fairshare.Address(auth.AddressOf(ctx))}, sha256.Sum256(credential)
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.trusted[pair].credential == sum
}

// Count counts a request toward the limits of an account and of the client's IP address, in the
// same way as a wrong password. It returns a TooManyRequests error if the account or the address is
// throttled.
func (t *Throttle) Count(ctx context.Context, app entity.AppID, who string) error {
	now := time.Now()
	at, err := t.start(accountOf(app, who), auth.AddressOf(ctx), now)
	if err != nil {
		return fault.New(fault.TooManyRequests, "too many requests; try again later")
	}
	t.finish(&at, failed, now)
	return nil
}
