package fault_test

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func TestCheckKnown(t *testing.T) {
	known := []string{"rules", "stamp", "fields", "queueIndex"}
	for name, want := range map[string]string{
		"rules":      "",
		"rule":       `unknown setting "rule"; did you mean "rules"?`,
		"Rules":      `unknown setting "Rules"; did you mean "rules"?`,
		"queuindex":  `unknown setting "queuindex"; did you mean "queueIndex"?`,
		"filed":      `unknown setting "filed"; must be one of: rules, stamp, fields, queueIndex`,
		"color":      `unknown setting "color"; must be one of: rules, stamp, fields, queueIndex`,
		"":           `unknown setting ""; must be one of: rules, stamp, fields, queueIndex`,
		"queueindex": `unknown setting "queueindex"; did you mean "queueIndex"?`,
	} {
		got := ""
		if err := fault.CheckKnown("setting", name, known...); err != nil {
			got = fault.ClientError(err).Message
		}
		if got != want {
			t.Errorf("%q: %s, want %s", name, got, want)
		}
	}
}

func TestCheckSpelling(t *testing.T) {
	for name, wrong := range map[string]bool{"access": false, "acces": true, "Access": true, "redirect_uri": true, "redirect_urls": true, "redirect": false, "axes": false, "": false} {
		if err := fault.CheckSpelling("property", name, "access", "redirect_uris"); (err != nil) != wrong {
			t.Errorf("%q: %v", name, err)
		}
	}
}
