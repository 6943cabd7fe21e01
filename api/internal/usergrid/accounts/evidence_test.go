package accounts

import (
	"io/fs"
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestOnlyVerifiersAddEvidence pins the assignments to [Call.Evidence] and to the evidence of an
// event. The state machine trusts them, so each new one needs a review.
func TestOnlyVerifiersAddEvidence(t *testing.T) {
	want := map[string]int{
		"ext/signin/anonymous/anonymous.go":         1,
		"ext/signin/emailcode/claim.go":             1,
		"ext/signin/mfa/enrollment.go":              1,
		"ext/signin/passkeys/passkeys.go":           1,
		"usergrid/accounts/core.go":                 3,
		"usergrid/accounts/emailaddress/address.go": 1,
		"usergrid/accounts/gate.go":                 1,
		"usergrid/accounts/passwords/change.go":     1,
		"usergrid/accounts/reauth.go":               3,
		"usergrid/accounts/register.go":             1,
		"usergrid/accounts/totp.go":                 1,
	}
	assignment, got, root := regexp.MustCompile(`\w\.Evidence(, [\w.]+)* [|+^]?= `), map[string]int{}, os.DirFS("../..")
	err := fs.WalkDir(root, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(root, path)
		for range assignment.FindAll(text, -1) {
			got[path]++
		}
		return err
	})
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("assignments by file: got %v, want %v (error: %v)", got, want, err)
	}
}
