// Package redact prepares logs, settings and status reports for a support bundle, which must not
// contain secrets, email addresses or documents. Error messages can quote any of them, so the
// package keeps values that are known to be safe instead of searching for unsafe ones.
package redact

import (
	"bytes"
	"encoding/json"
	"net/url"
	"regexp"
	"strings"

	"github.com/trellisdb/trellis/internal/setting"
)

const placeholder = "[redacted]"

var (
	emailAddress = regexp.MustCompile(`[\pL\pN._%+-]+@[\pL\pN.-]+\.\pL{2,}`)
	messageField = regexp.MustCompile(`(?i)error|panic|reason|message|corrupt`)
)

// Emails removes email addresses, which can be part of the names that operators and tenants choose.
func Emails(text []byte) []byte { return emailAddress.ReplaceAllLiteral(text, []byte(placeholder)) }

// JSON encodes a status report without the strings in fields that hold error messages.
func JSON(report any) ([]byte, error) {
	text, err := json.Marshal(report)
	if err != nil {
		return nil, err
	}
	var tree any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&tree); err != nil {
		return nil, err
	}
	return json.MarshalIndent(withoutMessages("", tree), "", "  ")
}

func withoutMessages(field string, value any) any {
	switch v := value.(type) {
	case map[string]any:
		for name := range v {
			v[name] = withoutMessages(name, v[name])
		}
	case []any:
		for i := range v {
			v[i] = withoutMessages(field, v[i])
		}
	case string:
		if v != "" && messageField.MatchString(field) {
			return placeholder
		}
		return string(Emails([]byte(v)))
	}
	return value
}

// Settings returns one line per setting. It omits the value of a string without a flag, which may
// be a secret, and reduces a URL to its scheme and host.
func Settings(list setting.List) []byte {
	var out []byte
	for _, key := range list.Keys() {
		s := list.Lookup(key)
		value := s.Text()
		switch s.Default.(type) {
		case string, []string:
			if !s.HasFlag && value != "" {
				value = placeholder
			}
		}
		entries := strings.Split(value, " ")
		for i, entry := range entries {
			if u, err := url.Parse(entry); err == nil && u.Host != "" {
				entries[i] = u.Scheme + "://" + u.Host
			} else if strings.Contains(value, "://") || strings.Contains(entry, "@") {
				entries[i] = placeholder
			}
		}
		out = append(out, key+": "+strings.Join(entries, " ")+"\n"...)
	}
	return out
}
