package accounts

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
)

// TestTokensAreIssuedOnlyBehindTheGate fails if new code can create a token or an authorization
// code without passing through CompleteSignIn. Add a caller only if it cannot bypass a second
// factor.
func TestTokensAreIssuedOnlyBehindTheGate(t *testing.T) {
	t.Parallel()
	allowed := map[string][]string{
		"FinishSignIn":     {"CompleteSignIn", "mfa.secondFactorGrant", "mfa.secondFactorPage", "mfa.serveConfirmMFA", "passkeys.addPasskeyPage"},
		"addPasskeyForm":   {"passkeys.Install"},
		"passkeyForm":      {"FinishSignIn", "SetPasskeyForm"},
		"creationOptions":  {"passkeys.addPasskeyForm", "passkeys.serveStartPasskey"},
		"IssueToken":       {"FinishSignIn", "adminusers.serveShowAdmin"},
		"redirectWithCode": {"FinishSignIn"},
		"putCode":          {"redirectWithCode", "SetupCode"},
		"newTokenRecord":   {"IssueToken", "putCode", "serveUserToken"},
		"mint":             {"IssueToken", "put", "codeGrant", "refreshToken"},
		"NewToken":         {"mint"},
		"PutToken":         {"IssueToken", "put", "putCode", "refreshToken", "passwords.changePassword", "newLink"},
		"storeToken":       {"put", "refreshToken"},
		"startSession":     {"IssueToken"},
		"TakeCode":         {"codeGrant"},
	}
	files, err := filepath.Glob("../../*/*/*.go")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	nested, err := filepath.Glob("../../*/*/*/*.go")
	if err != nil || len(nested) == 0 {
		t.Fatal(nested, err)
	}
	for _, name := range slices.Concat(files, nested) {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		inAccounts := strings.Contains(name, "/usergrid/accounts/") || strings.Contains(name, "/ext/signin/")
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Body == nil {
				continue
			}
			caller := strings.TrimPrefix(file.Name.Name+"."+f.Name.Name, "accounts.")
			ast.Inspect(f.Body, func(n ast.Node) bool {
				id, ok := n.(*ast.Ident)
				if ok && (inAccounts || id.IsExported()) && allowed[id.Name] != nil && !slices.Contains(allowed[id.Name], caller) {
					t.Errorf("%s: %s uses %s; a sign-in must end with CompleteSignIn", name, caller, id.Name)
				}
				return true
			})
		}
	}
}

func TestLockoutGrowsAndEnds(t *testing.T) {
	t.Parallel()
	const secret, code = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ", "081804" // from RFC 6238, appendix B
	valid := time.Unix(1111111109, 0)
	now := valid.Add(-3 * time.Minute)
	var f FactorState
	for _, wait := range []time.Duration{0, 0, 0, 0, time.Minute, 2 * time.Minute} {
		if ok, err := f.attempt(secret, "x", false, now); ok || err != nil {
			t.Fatal(ok, err)
		}
		now = now.Add(wait)
		if wait > 0 {
			if _, err := f.attempt(secret, code, false, now.Add(-time.Second)); err == nil {
				t.Fatalf("no lockout of %v", wait)
			}
		}
	}
	for _, want := range []bool{true, false} {
		if ok, err := f.attempt(secret, code, false, valid); ok != want || err != nil {
			t.Errorf("got %v, %v; want %v", ok, err, want)
		}
	}
}

func FuzzChallenge(f *testing.F) {
	s := Accounts{challengeKeys: auth.SigningKeys{{1}}}
	for _, life := range []time.Duration{time.Hour, -time.Hour} {
		text, err := s.SealChallenge(2, "a", life, 7)
		if _, ok := s.UnsealChallenge(2, "a", text, new(int)); err != nil || ok != (life > 0) {
			f.Fatal(life, ok, err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, otherApp := s.UnsealChallenge(3, "a", text, new(int))
		if _, otherPurpose := s.UnsealChallenge(2, "b", text, new(int)); otherApp || otherPurpose {
			t.Errorf("accepted %q", text)
		}
	})
}

func TestChallengesExpire(t *testing.T) {
	t.Parallel()
	s := Accounts{challengeKeys: auth.SigningKeys{{1}}}
	for life, want := range map[time.Duration]bool{time.Hour: true, -time.Hour: false} {
		text, err := s.SealChallenge(2, "mfa", life, 7)
		if _, got := s.UnsealChallenge(2, "mfa", text, new(int)); err != nil || got != want {
			t.Errorf("challenge with lifetime %v: accepted = %v, error %v", life, got, err)
		}
	}
}

func TestPINGuessesPerYear(t *testing.T) {
	var p pinState
	start := time.Unix(1_700_000_000, 0)
	for minute := range time.Duration(365 * 24 * 60) {
		p.attempt("known", "known", true, false, start.Add(minute*time.Minute))
	}
	guesses := p.Known.Failures
	if guesses > 750 {
		t.Errorf("%d guesses were compared, want at most 750", guesses)
	}
	if !p.attempt("known", "known", true, true, time.UnixMilli(p.Known.LockedUntil)) || p.Known.Failures != guesses-2 {
		t.Errorf("after the lockout, a right PIN left %d of %d failures", p.Known.Failures, guesses)
	}
}

func TestPINFailuresDecay(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	for days, want := range map[time.Duration]int{0: 701, 1: 15, 10: 6, 15: 1, 400: 1} {
		p := pinState{Known: pinCounter{Failures: 700, LockedUntil: now.UnixMilli()}}
		p.attempt("known", "known", true, false, now.Add((24*days+23)*time.Hour))
		if p.Known.Failures != want {
			t.Errorf("a failure after %d days left a count of %d, want %d", days, p.Known.Failures, want)
		}
	}
}

func TestWaitingForDecayYieldsNoMoreGuesses(t *testing.T) {
	// guesses returns the guesses per year of an attacker who pauses after each burst.
	guesses := func(burst int, pause time.Duration) (n int) {
		var p pinState
		start := time.Unix(1_700_000_000, 0)
		for now := start; now.Sub(start) < 365*24*time.Hour; {
			p.attempt("site", "site", false, false, now)
			now = time.UnixMilli(max(now.UnixMilli(), p.Others.LockedUntil))
			if n++; n%burst == 0 {
				now = now.Add(pause)
			}
		}
		return n
	}
	limit := guesses(1, 0)
	for burst := 1; burst < 20; burst++ {
		for periods := range time.Duration(20) {
			if n := guesses(burst, periods*pinDecay); n > limit {
				t.Errorf("bursts of %d with pauses of %v: %d guesses, want at most %d", burst, periods*pinDecay, n, limit)
			}
		}
	}
}
