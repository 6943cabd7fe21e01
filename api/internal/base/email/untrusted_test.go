package email

import (
	"strings"
	"testing"
)

func TestChosenValuesContainNoLinks(t *testing.T) {
	for _, value := range []string{"https://evil.example/x", "visit evil.example", "evil.example/?@example.org", "a@example.org, evil.example"} {
		for _, k := range kinds() {
			m := example(k.key)
			source := "${user_name}"
			for name := range m.Variables {
				source += " ${" + name + "}"
				if k.isUserChosen(name) && name != ChangeVariable {
					m.Variables[name] = value
				}
			}
			messages := []Message{*m}
			if k.key.ForAppUsers() {
				m.Audience.UserName = value
				m.Branding.Template = AppTemplate{Subject: "Hello", Text: source, HTML: source}
				messages = append(messages, *m)
			}
			for _, m := range messages {
				r, err := templates(t).Render(&m)
				if all := r.Subject + r.Text + r.HTML; err != nil || strings.Contains(all, "evil.example") {
					t.Errorf("%s with %q: got %q, %v", k.key, value, all, err)
				}
			}
		}
		if name := headerAddress(Recipient{Name: value}).Name; name != "" {
			t.Errorf("recipient has the name %q", name)
		}
	}
}

func TestDisplayedValues(t *testing.T) {
	for _, c := range []struct {
		display     func(string) string
		value, want string
	}{
		{displayText, "R&D: Q1, v1.2", "R&D: Q1, v1.2"},
		{displayText, "https://www.evil.example", "https[:]//www[.]evil[.]example"},
		{displayText, "evil。\u200bexample", "evil[。]\u200bexample"},
		{displayText, "1.192.0.2.1", "1[.]192.0[.]2.1"},
		{displayText, `\\host\share`, `[\]\host\share`},
		{displayText, strings.Repeat("é", 65), strings.Repeat("é", 64) + "…"},
		{displayAddress, "ana.o'neil+shop@mail.example.org", "ana.o'neil+shop@mail.example.org"},
		{displayName, "Dr. J.R.R. O'Neil-Żak 3rd", "Dr. J.R.R. O'Neil-Żak 3rd"},
		{displayName, "Call +1 555 010 0199", ""},
	} {
		if got := c.display(c.value); got != c.want {
			t.Errorf("%q: got %q, want %q", c.value, got, c.want)
		}
	}
}
