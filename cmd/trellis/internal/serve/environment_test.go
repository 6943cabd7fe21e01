package serve

import (
	"strings"
	"testing"
)

// TestInvalidSettingErrorsIncludeOrigin verifies that a configuration error reports where the
// setting was defined, and suggests a correction for a misspelled key.
func TestInvalidSettingErrorsIncludeOrigin(t *testing.T) {
	for _, tc := range []struct {
		file, variable string
		want           []string
	}{
		{"", "TRELLIS_DATADIR=x", []string{"TRELLIS_DATADIR", "did you mean TRELLIS_DATA_DIR?"}},
		{"", "TRELLIS_SUPERUSER_PASWORD=hunter22", []string{"did you mean TRELLIS_SUPERUSER_PASSWORD?"}},
		{"", "TRELLIS_data_dir=x", []string{"did you mean TRELLIS_DATA_DIR?"}},
		{"", "TRELLIS_HTTP_PORT=80", []string{"unknown environment variable TRELLIS_HTTP_PORT"}},
		{"", "TRELLIS_PARTITIONS=0", []string{"--partitions must be between 1 and 1024 (got 0)", "set at TRELLIS_PARTITIONS"}},
		{"\n# a comment\npartitons: 3\n", "", []string{"trellis.yaml:3: ", `"partitons"`, "did you mean partitions?"}},
		{"zone: a\npartitions: 0\n", "", []string{"--partitions must be between 1 and 1024 (got 0)", "trellis.yaml:2"}},
		{"zone: a\npartitions: many\n", "", []string{"partitions", "trellis.yaml:2"}},
		{"zone: a\n\npassword-min-length: -1\n", "", []string{"password-min-length must be between 0 and 100 (got -1)", "trellis.yaml:3"}},
		{"zone: a\nzone: b\n", "", []string{"trellis.yaml:2: zone", "trellis.yaml:1"}},
		{"zone:\n  name: a\n", "", []string{"trellis.yaml:1: zone"}},
		{"zone: a\n  b: c\n", "", []string{"trellis.yaml", "line 2"}},
		{"- zone\n", "", []string{"trellis.yaml:1: "}},
	} {
		t.Run(tc.file+tc.variable, func(t *testing.T) {
			var environment []string
			if tc.variable != "" {
				environment = append(environment, tc.variable)
			}
			_, err := configure(t, tc.file, environment...)
			if err == nil {
				t.Fatal("invalid configuration was accepted")
			}
			for _, want := range tc.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%q lacks %q", err, want)
				}
			}
			if strings.Contains(err.Error(), "hunter22") {
				t.Errorf("%q shows a secret", err)
			}
		})
	}
}

// TestUnrelatedVariablesAreIgnored verifies that a node starts despite the environment variables of
// other commands and the variables that Kubernetes sets for a service named trellis.
func TestUnrelatedVariablesAreIgnored(t *testing.T) {
	cfg, err := configure(t, "# nothing\n", "TRELLIS_URL=http://x", "TRELLIS_TOKEN=x", "TRELLIS_CLIENT_ID=x", "TRELLIS_SERVICE_HOST=10.0.0.1",
		"TRELLIS_SERVICE_PORT_HTTP=8080", "TRELLIS_PORT=tcp://10.0.0.1:8080", "TRELLIS_PORT_8080_TCP_ADDR=10.0.0.1", "TRELLIS_SMTP_PORT=tcp://10.0.0.1:25",
		"TRELLIS_ZONE=b")
	if err != nil || cfg.Node.Zone != "b" || cfg.Email.Port != 587 {
		t.Errorf("%v, zone %q, SMTP port %d", err, cfg.Node.Zone, cfg.Email.Port)
	}
}

func TestOneTimeCodeVariableIsAccepted(t *testing.T) {
	if err := CheckVariables([]string{"TRELLIS_MFA_CODE=123456"}, nil); err != nil {
		t.Error(err)
	}
}
