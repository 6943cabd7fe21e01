package server

import (
	"log/slog"
	"testing"
)

func TestHelloIsTheHostOfTheBaseURL(t *testing.T) {
	for _, tc := range []struct{ baseURL, hello, want string }{
		{"https://api.example.org:8443/v1", "", "api.example.org"},
		{"https://bücher.example", "", "xn--bcher-kva.example"},
		{"http://192.0.2.7:8080", "", "[192.0.2.7]"},
		{"http://[2001:db8::7]", "", "[IPv6:2001:db8::7]"},
		{"https://api.example.org", "relay.example.org", "relay.example.org"},
	} {
		c := DefaultConfig(t.TempDir())
		c.Log = slog.New(slog.DiscardHandler)
		c.API.BaseURL = tc.baseURL
		c.Email.Host = "smtp.example.org"
		c.Email.From = "noreply@example.org"
		c.Email.Hello = tc.hello
		if err := c.setDefaults(); err != nil {
			t.Fatal(err)
		}
		if c.Email.Hello != tc.want {
			t.Errorf("%s: got %q, want %q", tc.baseURL, c.Email.Hello, tc.want)
		}
	}
}
