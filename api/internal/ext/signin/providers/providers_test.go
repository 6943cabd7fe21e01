package providers

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

// FuzzReadProvider verifies that ReadProvider either accepts settings or returns an IllegalArgument
// error, and that a provider is active only if its settings specify a token audience.
func FuzzReadProvider(f *testing.F) {
	f.Add("google", `{"issuer":"https://accounts.google.com","client_ids":["a",1]}`)
	f.Add("facebook", `{"app_id":4711,"app_secret":"s3same"}`)
	f.Add("pingident", `{"api_url":"https://sso.example","client_id":"a"}`)
	f.Add("apple", `{"issuer":["https://a",null],"client_ids":[[]]}`)
	f.Add("x", `null`)
	f.Add("github", `{"type":"github","base_url":"https://git.example/","client_ids":"a","client_secret":"b"}`)
	f.Add("apple", `{"type":"apple","client_ids":"a","team_id":"t","key_id":"k","private_key":"-----BEGIN PRIVATE KEY-----"}`)
	f.Fuzz(func(t *testing.T, name, settings string) {
		p, err := ReadProvider(name, []byte(settings))
		switch {
		case err != nil && !fault.Is(err, fault.IllegalArgument):
			t.Errorf("%v", err)
		case err == nil && p.Active != (p.Issuer != "" && len(p.ClientIDs) > 0 || p.AppID != "" && p.AppSecret != ""):
			t.Errorf("%+v", p)
		}
	})
}

func TestNormalizeProfile(t *testing.T) {
	wide := "{"
	for i := range 2 * maxProfileKeys {
		wide += fmt.Sprintf(`"k%d":1,`, i)
	}
	wide = wide[:len(wide)-1] + "}"
	for raw, want := range map[string]string{
		`{"id": "7", "Name":"A", "name":"B", "gone":null, "":1}`: `{"id":"7","name":"B"}`,
		`{"a":[1,null,{"b":2.50}]}`:                              `{"a":[1,{"b":2.50}]}`,
	} {
		if got, err := normalizeProfile([]byte(raw)); err != nil || string(got) != want {
			t.Errorf("%s: %s, %v", raw, got, err)
		}
	}
	if got, err := normalizeProfile([]byte(wide)); err != nil || strings.Count(string(got), ":") != maxProfileKeys {
		t.Errorf("normalized profile has %d keys, want maxProfileKeys (error: %v)", strings.Count(string(got), ":"), err)
	}
	if _, err := normalizeProfile([]byte(`[1]`)); err == nil {
		t.Error("JSON array was accepted as a profile")
	}
}
