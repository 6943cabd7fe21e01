package accounts

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

func testSender(client, organization, app int) mailSender {
	return mailSender{
		client: fairshare.Address(netip.AddrFrom4([4]byte{10, 0, byte(client >> 8), byte(client)})), admin: true,
		organization: entity.ID{1, byte(organization >> 8), byte(organization)}, app: entity.ID{2, byte(app >> 8), byte(app)},
	}
}

func TestMailLimitsBoundEachSender(t *testing.T) {
	limits, now := DefaultConfig().MailLimits, time.Now()
	const victim = "victim@example.org"
	anyone := func(i int) string { return fmt.Sprintf("u%d@example.org", i) }
	for name, c := range map[string]struct {
		send func(i int) (mailSender, string)
		want int
	}{
		"one invitation":     {func(int) (mailSender, string) { return testSender(1, 1, 1), victim }, mailsPerTemplate},
		"many spellings":     {func(i int) (mailSender, string) { return testSender(i, 1, 1), fmt.Sprintf("Vic.tim+%d@example.org", i) }, mailsPerSender},
		"many organizations": {func(i int) (mailSender, string) { return testSender(1, i, i), victim }, mailsPerSender},
		"many of both":       {func(i int) (mailSender, string) { return testSender(i, i, i), victim }, mailsPerMailbox},
		"one client":         {func(i int) (mailSender, string) { return testSender(1, i, i), anyone(i) }, limits.PerClient},
		"one application":    {func(i int) (mailSender, string) { return testSender(i, 1, 1), anyone(i) }, limits.PerApplication},
		"one organization":   {func(i int) (mailSender, string) { return testSender(i, 1, i), anyone(i) }, 2 * limits.PerApplication},
	} {
		l := newMailLimiter(maxBuckets, nil)
		accepts := func(at time.Time, from mailSender, to string) bool {
			exceeded, _ := l.take(at, limits.charges(from, &Mail{Key: "key", To: []Recipient{{Address: to}}}), 1)
			return exceeded == nil
		}
		sent := 0
		for i := range 2_500 {
			if from, to := c.send(i); accepts(now, from, to) {
				sent++
			}
		}
		if sent != c.want {
			t.Errorf("%s: sent %d emails, want %d", name, sent, c.want)
		}
		other := testSender(9_000, 9_000, 9_000)
		if name != "many of both" && !accepts(now, other, victim) {
			t.Errorf("%s: another tenant's email was rejected", name)
		}
		if other.recovery = true; !accepts(now, other, victim) {
			t.Errorf("%s: another tenant's password reset was rejected", name)
		}
		if from, to := c.send(2_500); !accepts(now.Add(time.Hour/time.Duration(c.want)), from, to) {
			t.Errorf("%s: the limit was not replenished", name)
		}
	}
}

func TestMailToApprovers(t *testing.T) {
	limits, now := DefaultConfig().MailLimits, time.Now()
	for role, want := range map[recipientRole]int{verifiedApprover: limits.PerApplication, approver: noticeFactor * mailsPerTemplate} {
		l, sent := newMailLimiter(maxBuckets, nil), 0
		for i := range 1_100 {
			if exceeded, _ := l.take(now, limits.charges(testSender(i, 1, 1), &Mail{Key: "key", To: []Recipient{{Address: "owner@example.org", role: role}}}), 1); exceeded == nil {
				sent++
			}
		}
		if sent != want {
			t.Errorf("role %d: sent %d emails, want %d", role, sent, want)
		}
	}
}

func TestMailLimiterKeepsBusyBucketsWhenFull(t *testing.T) {
	l, now := newMailLimiter(100, nil), time.Now()
	busy := []mailCharge{{bucket{mailbox: "busy"}, 10, 30}}
	l.take(now, busy, 1)
	for i := range 1_000 {
		l.take(now, []mailCharge{{bucket{mailbox: fmt.Sprint(i)}, 10, 1}}, 1)
	}
	if _, wait := l.take(now, busy, 1); wait != 3*time.Hour || len(l.mu.buckets) > 100 {
		t.Errorf("wait is %v, with %d buckets", wait, len(l.mu.buckets))
	}
}
