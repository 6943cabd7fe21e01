package accounts

import (
	"hash/maphash"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/storage/entity"
)

// MailLimits sets the number of emails per hour that one node accepts. A client that has been idle
// for an hour may send that many in a burst. Zero disables a limit. A
// [fairshare.Site] counts as one IP address.
type MailLimits struct {
	// PerClient is the number of emails per hour that one IP address may trigger with administrator
	// or client credentials. Requests from guests and application users at that address are counted
	// separately and may trigger a quarter as many.
	PerClient int `key:"mail-per-client,noflag" default:"200" range:"0,1000000000" help:"limits the number of emails that one client can trigger per hour on each node"`
	// PerApplication is the number of emails per hour that one application may send. An
	// organization as a whole may send twice as many.
	PerApplication int `key:"mail-per-application,noflag" default:"1000" range:"0,1000000000" help:"limits the number of emails that one application can trigger per hour on each node"`
}

// Hourly limits on the emails sent to one recipient. The limit for all senders combined is higher
// than the limit for one sender, so that a single organization or IP address cannot block the
// recipient's other emails.
const (
	mailsPerTemplate = 5  // emails from one organization that use the same template
	mailsPerSender   = 10 // emails to one recipient from one organization, or from one IP address
	mailsPerMailbox  = 30 // total for all senders
	noticeFactor     = 20 // factor by which the limits are raised for emails that notify an approver of sign-ups
)

// noticesPerAccount is the hourly limit on the security notices about one type of credential of an
// account. It also limits the changes that require a notice.
const noticesPerAccount = 60

// maxBuckets limits the number of counters in memory.
const maxBuckets = 1 << 18

// mailClass is a category of email. Each class has its own rate limit counters, so that a flood of
// emails in one class cannot block another class.
type mailClass byte

const (
	classOrdinary mailClass = iota
	classRecovery           // password resets and reactivations, which need no credentials
	classNotice             // approval requests and sign-up notices
	classSecurity           // notices of changed credentials and addresses
	classReserve            // recovery emails that exceed a limit that other clients share
)

// These constants name the scope of an email rate limit in error messages and metrics.
const (
	scopeRecipient    = "recipient"
	scopeClient       = "client"
	scopeApplication  = "application"
	scopeOrganization = "organization"
	scopeInvalid      = "invalid" // not a rate limit: the email cannot be built
)

// bucket identifies a counter. Fields that the limit does not depend on are zero.
type bucket struct {
	scope    string
	class    mailClass
	client   fairshare.Client
	admin    bool
	tenant   entity.ID
	mailbox  string
	template string
	changed  noticeTopic

	proven, named, addressee bool // see [Recipient]
}

// noticeTopic separates the limits of an account's notices, so that one type of change cannot
// prevent another. It has either a credential, or an event and its caller.
type noticeTopic struct {
	access  account.Access
	kind    account.Kind
	byOwner bool
}

// mailCharge is a number of emails to be counted in a bucket.
type mailCharge struct {
	bucket
	perHour, count int
}

// isShared reports whether other clients can use up the limit.
func (c mailCharge) isShared() bool { return c.client == fairshare.Client{} }

func (c mailCharge) duration() time.Duration {
	return time.Duration(c.count) * (time.Hour / time.Duration(c.perHour))
}

// mailSender describes the request that triggers an email.
type mailSender struct {
	client            fairshare.Client
	admin             bool
	recovery          bool
	app, organization entity.ID // zero if the request has no application or organization
}

// charges returns the amounts that an email adds to each of the rate limit counters that apply to
// it.
func (l MailLimits) charges(from mailSender, m *Mail) (list []mailCharge) {
	add := func(b bucket, perHour, count int) {
		if perHour > 0 && count > 0 {
			list = append(list, mailCharge{b, perHour, count})
		}
	}
	// Only changes of the same account count toward the limit for its notices. Anyone can register an
	// address, so notices to an unproven one also count toward limits of the client that causes them.
	if len(m.To) == 1 && !m.To[0].noticeOf.IsZero() {
		to := m.To[0]
		if to.changed.kind == account.Release { // It must not fail, and the limit for renames bounds it.
			return nil
		}
		add(bucket{scope: scopeRecipient, class: classSecurity, tenant: from.app, mailbox: to.noticeOf.String(), changed: to.changed, admin: from.admin}, noticesPerAccount, 1)
		if !to.proven && from.client != (fairshare.Client{}) {
			add(bucket{scope: scopeClient, class: classSecurity, client: from.client, mailbox: MailboxOf(to.Address)}, noticesPerAccount, 1)
			add(bucket{scope: scopeClient, class: classSecurity, client: from.client, admin: from.admin}, l.PerClient, 1)
		}
		return list
	}
	class := classOrdinary
	if from.recovery {
		class = classRecovery
	}
	unverified := 0
	for _, to := range m.To {
		if to.role == verifiedApprover {
			continue
		}
		unverified++
		b := bucket{scope: scopeRecipient, class: class, mailbox: MailboxOf(to.Address)}
		factor := 1
		if to.role == approver && !from.recovery {
			b.class, factor = classNotice, noticeFactor
		}
		byTemplate := b
		byTenant := b
		byClient := b
		byTemplate.tenant = from.organization
		byTemplate.template = m.Key
		byTemplate.mailbox = casefold.String(to.Address)
		byTenant.tenant = from.organization
		byClient.client = from.client
		add(byTemplate, factor*mailsPerTemplate, 1)
		if !from.organization.IsZero() {
			add(byTenant, factor*mailsPerSender, 1)
		}
		if from.client != (fairshare.Client{}) {
			add(byClient, factor*mailsPerSender, 1)
		}
		add(b, factor*mailsPerMailbox, 1)
	}
	// An email counts toward the per-client limit once for each recipient. Approvers with a
	// verified address are not counted, but every email counts at least once.
	count := max(1, unverified)
	if from.client != (fairshare.Client{}) {
		perHour := l.PerClient
		if !from.admin {
			perHour = (perHour + 3) / 4
		}
		add(bucket{scope: scopeClient, class: class, client: from.client, admin: from.admin}, perHour, count)
	}
	// One request can email many approvers, which must not use up the limits for other recipients.
	if m.To[0].role != 0 {
		class = classNotice
	}
	if !from.app.IsZero() {
		add(bucket{scope: scopeApplication, class: class, tenant: from.app}, l.PerApplication, len(m.To))
	}
	if !from.organization.IsZero() {
		add(bucket{scope: scopeOrganization, class: class, tenant: from.organization}, 2*l.PerApplication, len(m.To))
	}
	return list
}

// reserveCharges replaces the charges that other clients share with one email per hour for the
// application, the exact address and the template. A client that uses up this reserve has sent the
// owner of the address the very email that the owner needs. Any number of accounts can receive
// emails at an address, so each account that a reset by address can find has its own reserve.
func reserveCharges(from mailSender, m *Mail, charges []mailCharge) []mailCharge {
	own := slices.DeleteFunc(slices.Clone(charges), mailCharge.isShared)
	reserve := bucket{scope: scopeRecipient, class: classReserve, tenant: from.app, mailbox: casefold.String(m.To[0].Address), template: m.Key}
	reserve.proven = m.To[0].proven
	reserve.named = m.To[0].named
	reserve.addressee = m.To[0].addressee
	return append(own, mailCharge{reserve, 1, 1})
}

// newcomerCharges drops the charges for a recipient that other clients share, and instead charges
// the client's whole limit for that recipient. A client that has sent the mailbox nothing recently
// can therefore always send one email, such as the confirmation of a sign-up.
func newcomerCharges(charges []mailCharge) (own []mailCharge) {
	for _, c := range charges {
		if c.scope == scopeRecipient {
			c.count = c.perHour
			if c.isShared() {
				continue
			}
		}
		own = append(own, c)
	}
	return own
}

// MailboxOf normalizes an address so that common variants of the same mailbox compare equal. It
// ignores case, dots, quotes and a "+tag" suffix. If two different mailboxes compare equal, the
// only consequence is that they share a rate limit.
func MailboxOf(address string) string {
	local, domain, _ := strings.Cut(casefold.String(address), "@")
	local, _, _ = strings.Cut(local, "+")
	return mailboxPunctuation.Replace(local) + "@" + strings.TrimRight(domain, ".")
}

var mailboxPunctuation = strings.NewReplacer(".", "", `"`, "", `\`, "")

// mailLimiter is a set of token buckets in memory. It is safe for concurrent use.
type mailLimiter struct {
	seed     maphash.Seed
	capacity int
	accepted prometheus.Counter
	rejected *prometheus.CounterVec // labeled by scope

	mu struct {
		sync.Mutex
		buckets fairshare.Buckets[uint64] // keyed by the hash of a bucket
	}
}

func newMailLimiter(capacity int, reg prometheus.Registerer) *mailLimiter {
	l := &mailLimiter{
		seed: maphash.MakeSeed(), capacity: capacity,
		accepted: metrics.Counter(reg, "trellis_mail_accepted_total", "Emails that were within the hourly limits, even if the request failed afterward."),
		rejected: metrics.CounterVec(reg, "trellis_mail_rejected_total", "Emails not sent because an hourly limit was exceeded, by the scope of the limit, or because they were invalid.", "limit"),
	}
	l.mu.buckets = fairshare.Buckets[uint64]{}
	for _, scope := range []string{scopeRecipient, scopeClient, scopeApplication, scopeOrganization, scopeInvalid} {
		l.rejected.WithLabelValues(scope) // Initialize the counter so that it is exported before the first rejection.
	}
	return l
}

// take counts an email with n recipients against the given rate limits. If any limit would be
// exceeded, take counts nothing, and returns the charge that exceeds its limit and the time to wait
// before retrying. A full token bucket accepts a charge of any size, even if its balance becomes
// negative, so that an email with many recipients is not rejected forever.
func (l *mailLimiter) take(now time.Time, charges []mailCharge, n int) (exceeded *mailCharge, wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range charges {
		c := &charges[i]
		debt := l.mu.buckets[maphash.Comparable(l.seed, c.bucket)].Debt(now)
		if w := debt + min(c.duration(), time.Hour) - time.Hour; w > wait {
			exceeded, wait = c, w
		}
	}
	if exceeded != nil {
		return exceeded, wait
	}
	for i := range charges {
		fairshare.Charge(l.mu.buckets, now, maphash.Comparable(l.seed, charges[i].bucket), charges[i].duration(), l.capacity)
	}
	l.accepted.Add(float64(n))
	return nil, 0
}

// refund reverses charges for emails that will not be sent.
func (l *mailLimiter) refund(now time.Time, charges []mailCharge) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range charges {
		fairshare.Charge(l.mu.buckets, now, maphash.Comparable(l.seed, charges[i].bucket), -charges[i].duration(), l.capacity)
	}
}

// overflows charges c if it is within its limit, and otherwise returns true. It updates no metrics.
func (l *mailLimiter) overflows(now time.Time, c mailCharge) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := maphash.Comparable(l.seed, c.bucket)
	if l.mu.buckets[key].Debt(now)+c.duration() > time.Hour {
		return true
	}
	fairshare.Charge(l.mu.buckets, now, key, c.duration(), l.capacity)
	return false
}

// charge counts an email against the rate limits. If it would exceed one, charge returns that limit
// and the time to wait. The superuser is exempt.
func (o *Outbox) charge(m *Mail) (exceeded *mailCharge, wait time.Duration) {
	c := o.Call
	from := mailSender{client: fairshare.Site(c.Req.Address()), admin: c.isAdmin(), recovery: c.Recovery, organization: c.Workflow()}
	if c.Req.App != nil {
		from.app = c.Req.App.ID
	}
	var charges []mailCharge
	if p := c.Req.Principal; p == nil || p.Kind != auth.Superuser {
		charges = c.Accounts.Config.MailLimits.charges(from, m)
	}
	exceeded, wait = c.Accounts.mailLimiter.take(time.Now(), charges, len(m.To))
	switch {
	case exceeded == nil || !exceeded.isShared() || len(m.To) > 1 || m.To[0].role != 0 || !m.To[0].noticeOf.IsZero():
	case c.Recovery && !c.Req.Access.Everything():
		charges = reserveCharges(from, m, charges)
		exceeded, wait = c.Accounts.mailLimiter.take(time.Now(), charges, 1)
	case !c.Recovery && exceeded.scope == scopeRecipient && from.client != (fairshare.Client{}):
		charges = newcomerCharges(charges)
		if again, _ := c.Accounts.mailLimiter.take(time.Now(), charges, 1); again == nil {
			exceeded = nil
		}
	}
	if exceeded == nil {
		o.charges = append(o.charges, charges...)
	} else {
		c.Accounts.mailLimiter.rejected.WithLabelValues(exceeded.scope).Add(float64(len(m.To)))
	}
	return exceeded, wait
}

// limitError returns the error for an email that exceeds a limit, and sets the Retry-After header.
func (c *Call) limitError(exceeded *mailCharge, wait time.Duration) error {
	if !c.HidesRejection() {
		c.Req.SetResponseHeader("Retry-After", strconv.Itoa(int(math.Ceil(wait.Seconds()))))
	}
	return fault.New(fault.TooManyRequests, "request exceeds the limit of %d emails per hour for this %s; create fewer users or retry later", exceeded.perHour, exceeded.scope)
}

// isUrgent reports whether an email is sent first, and may use the whole queue.
func (c *Call) isUrgent(to Recipient) bool {
	// Notices to proven addresses have no limit per client, so a flood of them must yield.
	if perHour := c.Accounts.Config.MailLimits.PerClient; to.proven && !to.noticeOf.IsZero() && perHour > 0 {
		b := bucket{scope: scopeClient, class: classSecurity, client: fairshare.Site(c.Req.Address()), proven: true}
		return !c.Accounts.mailLimiter.overflows(time.Now(), mailCharge{b, perHour, 1})
	}
	// Emails to the admin users of all organizations share one queue, in which invitations must not
	// delay password resets.
	return c.Req.App != nil || !c.isAdmin() || c.Recovery
}

// Refund reverses the rate limit charges for the emails in the outbox. Call it only if the emails
// will definitely not be sent.
func (o *Outbox) Refund() {
	o.Call.Accounts.mailLimiter.refund(time.Now(), o.charges)
	o.charges = nil
}

// isAdmin reports whether the caller is an admin user, a client or a full-access API key.
func (c *Call) isAdmin() bool {
	p := c.Req.Principal
	return p != nil && p.Kind != auth.Anonymous && p.Kind != auth.AppUser && !p.IsLimitedKey()
}

// HidesRejection reports whether to hide from the client that an email was rejected by a rate
// limit. Reporting the rejection would reveal that the account exists.
func (c *Call) HidesRejection() bool {
	return c.Recovery && !c.Accounts.Config.RevealAccounts && !c.Req.Access.Everything()
}
