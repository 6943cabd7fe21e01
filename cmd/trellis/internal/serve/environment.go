package serve

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/textfile"
)

// commandVariables lists the keys of the TRELLIS_ environment variables that are not server
// settings. Every command accepts these variables, even if it does not use them, so that all
// commands can run in the same environment. TRELLIS_VERSION is used only by
// docs/install/compose.yaml, to select the image.
var commandVariables = []string{"env", "url", "token", "client-id", "client-secret", "mfa-code", "version"}

// serviceVariable matches the environment variables that Kubernetes sets for a service whose name
// starts with "trellis", such as TRELLIS_SERVICE_HOST and TRELLIS_PORT_8080_TCP_ADDR. They are not
// Trellis settings.
var serviceVariable = regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|PORT(_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

// isServiceVariable reports whether an environment variable was set by Kubernetes for a service
// rather than by the operator.
func isServiceVariable(name, value string) bool {
	return serviceVariable.MatchString(name) && (!strings.HasSuffix(name, "_PORT") || strings.Contains(value, "://"))
}

// KeyOf returns the setting key for an environment variable, such as data-dir for TRELLIS_DATA_DIR.
func KeyOf(variable string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(variable, EnvPrefix)), "_", "-")
}

// VariableOf returns the name of the environment variable for a setting key.
func VariableOf(key string) string {
	return EnvPrefix + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
}

// CheckVariables returns an error for each unknown environment variable with the TRELLIS_ prefix. A
// misspelled variable would otherwise silently leave the default in effect.
func CheckVariables(environment, known []string) error {
	known = slices.Concat(known, commandVariables)
	var errs []error
	for _, e := range slices.Sorted(slices.Values(environment)) {
		name, value, _ := strings.Cut(e, "=")
		if !strings.HasPrefix(name, EnvPrefix) || isServiceVariable(name, value) {
			continue
		}
		key := KeyOf(name)
		if !slices.Contains(known, key) || name != VariableOf(key) {
			errs = append(errs, fmt.Errorf("unknown environment variable %s%s", name, suggest(VariableOf(key), known, VariableOf)))
		}
	}
	return errors.Join(errs...)
}

// suggest returns a "did you mean" suffix that names the known key closest to input, or "" if no
// key is similar. Each key is passed through the format function before the comparison.
func suggest(input string, known []string, format func(string) string) string {
	candidates := make([]string, 0, len(known))
	for _, key := range slices.Sorted(slices.Values(known)) {
		candidates = append(candidates, format(key))
	}
	nearest := fault.Nearest(input, max(2, len(input)/4), candidates)
	if nearest == "" {
		return ""
	}
	return fmt.Sprintf("; did you mean %s?", nearest)
}

// settingOrigins maps each setting key to the location where it was set, such as "trellis.yaml:12",
// for use in error messages.
type settingOrigins map[string]string

// annotate appends to err the origin of each setting that the error message mentions.
func (p settingOrigins) annotate(err error) error {
	if err == nil {
		return nil
	}
	var notes []string
	for _, key := range slices.Sorted(maps.Keys(p)) {
		// Match the setting's key in any of the ways that an error message can mention it: as a
		// flag, in quotes, as an environment variable, or as the first word.
		pattern := `(^|--|')` + regexp.QuoteMeta(key) + `($|[^-a-z0-9])|\b` + VariableOf(key) + `\b`
		if !strings.Contains(err.Error(), p[key]) && regexp.MustCompile(pattern).MatchString(err.Error()) {
			notes = append(notes, fmt.Sprintf("%s is set at %s", key, p[key]))
		}
	}
	if notes == nil {
		return err
	}
	return fmt.Errorf("%w (%s)", err, strings.Join(notes, ", "))
}

// NodeSettings looks up the given settings in the environment and in the TRELLIS_CONFIG file, as
// the serve command does. Commands that run in a node's container use the values to locate the
// node.
func NodeSettings(keys ...string) (map[string]string, error) { return NodeSettingsFrom("", keys...) }

// NodeSettingsFrom is like [NodeSettings], but reads the file at path unless path is empty.
func NodeSettingsFrom(path string, keys ...string) (map[string]string, error) {
	source := "--config"
	if path == "" {
		source = VariableOf("config")
		path = os.Getenv(source)
	}
	var file map[string]yaml.Node
	if path != "" {
		text, err := textfile.Read(path)
		if err == nil {
			err = yaml.Unmarshal(text, &file)
		}
		if err != nil {
			return nil, fmt.Errorf("load file named by %s: %w", source, err)
		}
	}
	values := map[string]string{}
	for _, key := range keys {
		values[key] = os.Getenv(VariableOf(key))
		if node, ok := file[key]; ok && values[key] == "" && node.ShortTag() != "!!null" {
			values[key] = node.Value
			if list := []string{}; node.Decode(&list) == nil {
				values[key] = strings.Join(list, ",")
			}
		}
	}
	return values, nil
}
