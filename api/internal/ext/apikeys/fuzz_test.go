package apikeys

import "testing"

func FuzzParseAPIKey(f *testing.F) {
	f.Add([]byte(`{"name":"a","roles":["b"],"permissions":["get:/c/**"],"expires":2}`))
	f.Add([]byte(`{"name":"a","fullAccess":true}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, body []byte) {
		k, _, err := parseAPIKey(body, true, 1)
		if err == nil && (k.Name == "" || k.FullAccess == (len(k.Roles)+len(k.Permissions) > 0)) {
			t.Errorf("accepted %s", body)
		}
	})
}
