package accounts

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestTokenLifetime(t *testing.T) {
	s := &Accounts{Config: DefaultConfig()}
	const week = 604_800_000
	eternalApp, short, huge, negative := &directory.Application{HasTTL: true}, &directory.Application{HasTTL: true, TokenTTL: 1000},
		&directory.Application{HasTTL: true, TokenTTL: 1<<63 - 1}, &directory.Application{HasTTL: true, TokenTTL: -5}
	for _, tc := range []struct {
		ttl  string
		app  *directory.Application
		want int64 // -1 if an error is expected
	}{
		{"", nil, week}, {"0", nil, week}, {" 5000 ", nil, 5000}, {"604800000", nil, week}, {"604800001", nil, -1}, {"-1", nil, -1}, {"x", nil, -1},
		{"1e3", nil, -1}, {"99999999999999999999", nil, -1},
		{"", &directory.Application{}, week}, {"", eternalApp, 0}, {"0", eternalApp, 0}, {"999999999999", eternalApp, -1}, {"5000", eternalApp, 5000},
		{"", short, 1000}, {"1001", short, -1}, {"", huge, noExpirySeconds * 1000}, {"", negative, week},
	} {
		got, err := s.tokenLifetime(tc.ttl, tc.app)
		if tc.want < 0 {
			if !fault.Is(err, fault.IllegalArgument) {
				t.Errorf("ttl %q: %d, %v", tc.ttl, got, err)
			}
		} else if err != nil || got != tc.want {
			t.Errorf("ttl %q: %d, %v, want %d", tc.ttl, got, err, tc.want)
		}
	}
}

// TestRefreshLifetime verifies that refreshing cannot extend a session beyond 90 days after
// sign-in, unless the original token had a longer lifetime.
func TestRefreshLifetime(t *testing.T) {
	const day = 24 * 3600 * 1000
	for _, tc := range []struct{ expires, life, now, want int64 }{
		{7 * day, 7 * day, 6 * day, 7 * day},
		{90 * day, 7 * day, 88 * day, 2 * day},
		{90 * day, day / 2, 88 * day, day / 2},
		{90 * day, 0, 88 * day, 2 * day}, // The application disabled token expiry after the token was issued.
		{90 * day, 7 * day, 90 * day, 1},
		{365 * day, 365 * day, 10 * day, 355 * day},
		{0, 0, 400 * day, 0},
		{0, 7 * day, 400 * day, 7 * day},
	} {
		if got := refreshLifetime(&entity.Token{Created: 0, Expires: tc.expires}, tc.life, tc.now); got != tc.want {
			t.Errorf("%+v: %d", tc, got)
		}
	}
}

func TestRecipients(t *testing.T) {
	for _, tc := range []struct{ name, want string }{
		{"Ana", "Ana"}, {"", ""}, {"ana@example.org", ""}, {strings.Repeat("é", 150), strings.Repeat("é", 100)},
	} {
		ana := &directory.Account{Name: tc.name, Email: "ana@example.org", DeliveryEmail: "ana@example.org"}
		got := RecipientsOf([]*directory.Account{ana, {Name: "has none", Email: "x@example.org"}})
		want := Recipient{Name: tc.want, Address: "ana@example.org", user: ana, greeted: true, named: true}
		if !slices.Equal(got, []Recipient{want}) {
			t.Errorf("%q: %v", tc.name, got)
		}
	}
}

// TestApplicants verifies the validation of usernames and email addresses for each kind of new
// account.
func TestApplicants(t *testing.T) {
	for name, tc := range map[string]struct {
		who      Applicant
		id       entity.ID
		rejected bool
	}{
		"an admin user":                       {who: Applicant{App: entity.Management, username: "ana", Email: "ana@localhost"}},
		"an admin user called like a route":   {who: Applicant{App: entity.Management, username: "Me", Email: "ana@localhost"}, rejected: true},
		"an admin user called like a UUID":    {who: Applicant{App: entity.Management, username: entity.NewID().String(), Email: "ana@localhost"}, rejected: true},
		"an admin user without an address":    {who: Applicant{App: entity.Management, username: "ana", Email: "ana"}, rejected: true},
		"the superuser":                       {who: Applicant{App: entity.Management, username: "The Boss"}, id: entity.SuperuserID},
		"a user":                              {who: Applicant{App: 16, Email: "no address"}},
		"a user who has to be reached":        {who: Applicant{App: 16, Email: "ana@example.org", RequireValidEmail: true}},
		"a user who has to be, and cannot be": {who: Applicant{App: 16, Email: "no address", RequireValidEmail: true}, rejected: true},
	} {
		if err := tc.who.check(tc.id); fault.Is(err, fault.IllegalArgument) != tc.rejected || (err != nil) != tc.rejected {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestPINGuessRate simulates 30 days in which clients guess whenever they can. They must never get
// more guesses than a single counter allows, and a few of them must not keep a new address out.
func TestPINGuessRate(t *testing.T) {
	for _, tc := range []struct{ clients, lockedMinutes int }{{1, 0}, {2, 15}, {40, 30 * 24 * 60}} {
		var state pinState
		var single pinCounter
		locked := 0
		for minute := range 30 * 24 * 60 {
			now := time.UnixMilli(0).Add(time.Duration(minute) * time.Minute)
			for now.UnixMilli() >= single.LockedUntil {
				countFailure(&single.Failures, &single.LockedUntil, lockoutAfter, now)
			}
			if minute < 60 || now.UnixMilli() >= min(state.First.LockedUntil, state.Others.LockedUntil) {
				for i := range 5 * tc.clients {
					state.attempt(strconv.Itoa(i), strconv.Itoa(i%tc.clients), false, false, now)
				}
			}
			if guesses := state.First.Failures + state.Others.Failures; guesses > single.Failures {
				t.Fatalf("%d clients: %d guesses after %d minutes, want at most %d", tc.clients, guesses, minute, single.Failures)
			}
			if probe := state; !probe.attempt("owner", "owner", false, true, now) {
				locked++
			}
		}
		if locked > tc.lockedMinutes || len(state.Guessers) > maxPinGuessers {
			t.Errorf("%d clients: locked for %d minutes, with %d stored guessers", tc.clients, locked, len(state.Guessers))
		}
	}
}
