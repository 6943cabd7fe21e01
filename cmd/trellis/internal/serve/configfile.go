package serve

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/internal/textfile"
)

// readConfigFile returns the value and the position of each setting in a configuration file. It
// rejects unknown, removed and duplicate keys.
func readConfigFile(path string, known []string) (map[string]any, settingOrigins, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, nil, fmt.Errorf("read configuration file: %w", err)
	}
	var document yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return nil, nil, fmt.Errorf("parse configuration file %s: %w", path, err) // The error includes the line number.
	}
	for {
		var extra any
		if err := decoder.Decode(&extra); errors.Is(err, io.EOF) {
			break
		} else if err != nil || extra != nil {
			return nil, nil, fmt.Errorf("configuration file %s must contain a single YAML document", path)
		}
	}
	values := map[string]any{}
	origins := settingOrigins{}
	if len(document.Content) == 0 {
		return values, origins, nil // The file is empty or contains only comments.
	}
	root := document.Content[0]
	if root.Kind != yaml.MappingNode {
		return nil, nil, fmt.Errorf("%s:%d: configuration must consist of KEY: VALUE lines", path, root.Line)
	}
	var errs []error
	for i := 0; i+1 < len(root.Content); i += 2 {
		key := root.Content[i]
		value := root.Content[i+1]
		origin := fmt.Sprintf("%s:%d", path, key.Line)
		switch {
		case !slices.Contains(known, key.Value):
			errs = append(errs, fmt.Errorf("%s: unknown key %q%s", origin, key.Value, suggest(key.Value, known, strings.Clone)))
		case key.Value == "config":
			errs = append(errs, fmt.Errorf("%s: configuration file cannot include another file", origin))
		case origins[key.Value] != "":
			errs = append(errs, fmt.Errorf("%s: %s is already set at %s", origin, key.Value, origins[key.Value]))
		default:
			values[key.Value], err = valueOf(value, Settings.Lookup(key.Value))
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %s %w", origin, key.Value, err))
			}
		}
		origins[key.Value] = origin
	}
	return values, origins, errors.Join(errs...)
}

// valueOf returns the characters of a value or a list of values, or nil if the setting is not set.
// The setting's type decides what they mean, because YAML would read 0123 as the number 83. The
// error does not quote the value, which may be a secret.
func valueOf(n *yaml.Node, s *setting.Setting) (any, error) {
	n = cmp.Or(n.Alias, n)
	_, isText := s.Default.(string)
	isNull := n.ShortTag() == "!!null"
	switch {
	case n.Kind == yaml.MappingNode:
		return nil, errors.New("must be a value, not a nested mapping")
	case n.Kind == yaml.SequenceNode && isText:
		return nil, errors.New("must be a value, not a list; quote a value that starts with [")
	case n.Kind == yaml.SequenceNode:
		var list []string
		if n.Decode(&list) != nil {
			return nil, errors.New("must be a list of values")
		}
		return list, nil
	case !strings.HasPrefix(n.ShortTag(), "!!"), isNull && n.Anchor != "":
		return nil, errors.New("must be quoted, because it starts with ! or &")
	case isNull && isText && n.Value != "":
		return nil, errors.New("is ambiguous, because YAML reads null and ~ as no value; quote the value, or remove the line")
	case isNull:
		return nil, nil
	}
	return n.Value, nil
}
