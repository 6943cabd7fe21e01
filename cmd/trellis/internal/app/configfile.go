package app

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/textfile"
)

// maxConfigBytes is the maximum size of a configuration as JSON. It also bounds the expansion of
// YAML aliases.
const maxConfigBytes = 4 << 20

// configFile is an application's configuration, read from a YAML or JSON file.
type configFile struct {
	name   string
	json   []byte
	keys   []configKey // in file order
	lookup func(variable string) (string, bool)

	directories []string // directories whose files are included in json
}

// configKey is the position of a key in a configuration file.
type configKey struct {
	file string
	path string // the key and its parents, separated by dots
	line int    // 0 if the whole file is the value
}

// isCredentialVariable reports whether an environment variable holds a credential of a client or a
// secret setting of a server. A file from an untrusted source could send it to a webhook.
func isCredentialVariable(name string) bool {
	name = strings.ToUpper(name)
	key := serve.KeyOf(name)
	s := serve.Settings.Lookup(key)
	return strings.HasPrefix(name, serve.EnvPrefix) && (key == "token" || key == "client-secret" || key == "mfa-code" || (s != nil && !s.HasFlag))
}

// parseConfigFile converts a configuration to JSON and expands ${env:NAME} in its string values,
// using lookup. It omits the [client.ProjectKeys]. name is the file name for error messages.
func parseConfigFile(name string, text []byte, lookup func(variable string) (string, bool)) (*configFile, error) {
	f := &configFile{name: name, lookup: lookup}
	return f, f.parse(text, "")
}

// parse converts text, which is the value of the setting at path, to f.json.
func (f *configFile) parse(text []byte, path string) error {
	var root yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	if err := decoder.Decode(&root); errors.Is(err, io.EOF) {
		return fmt.Errorf("%s: file is empty", f.name)
	} else if err != nil {
		return client.ExplainYAMLError(f.name, text, err)
	}
	if err := decoder.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return fmt.Errorf("%s: file must contain exactly one YAML document", f.name)
	}
	return f.convert(root.Content[0], path, 0)
}

func (f *configFile) errorAt(n *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s", f.name, n.Line, fmt.Sprintf(format, args...))
}

// convert appends the JSON form of a node to f.json.
func (f *configFile) convert(n *yaml.Node, path string, depth int) error {
	const maxDepth = 200
	if len(f.json) > maxConfigBytes || depth > maxDepth {
		return f.errorAt(n, "configuration exceeds %d bytes or %d levels of nesting", maxConfigBytes, maxDepth)
	}
	switch n.Kind {
	case yaml.AliasNode:
		return f.convert(n.Alias, path, depth+1)
	case yaml.MappingNode:
		if messagesPath.MatchString(path) {
			return f.convertMessages(n, path)
		}
		return f.convertMapping(n, path, depth)
	case yaml.SequenceNode:
		f.json = append(f.json, '[')
		for i, element := range n.Content {
			if i > 0 {
				f.json = append(f.json, ',')
			}
			if err := f.convert(element, path, depth+1); err != nil {
				return err
			}
		}
		f.json = append(f.json, ']')
		return nil
	}
	return f.convertScalar(n)
}

func (f *configFile) convertMapping(n *yaml.Node, path string, depth int) error {
	entries, err := client.YAMLEntries(f.name, n)
	if err != nil {
		return err
	}
	f.json = append(f.json, '{')
	for _, e := range entries {
		if depth == 0 && path == "" && (slices.Contains(client.ProjectKeys, e.Key) || client.IsExtensionKey(e.Key)) {
			continue
		}
		if f.json[len(f.json)-1] != '{' {
			f.json = append(f.json, ',')
		}
		child := strings.TrimPrefix(path+"."+e.Key, ".")
		child = child[:min(len(child), 512)]
		f.keys = append(f.keys, configKey{f.name, child, e.Position.Line})
		f.json = append(appendJSONString(f.json, e.Key), ':')
		if err := f.convert(e.Value, child, depth+1); err != nil {
			return err
		}
	}
	f.json = append(f.json, '}')
	return nil
}

// plainNumber matches the spellings of numbers that JSON lacks, and that cannot be codes.
var plainNumber = regexp.MustCompile(`^-?(\.\d+|[1-9]\d{0,2}(_\d{3})+)$`)

func (f *configFile) convertScalar(n *yaml.Node) (err error) {
	switch tag := n.ShortTag(); {
	case tag == "!!str", tag == "!!timestamp":
		f.json = appendJSONString(f.json, client.EnvReference.ReplaceAllStringFunc(n.Value, func(reference string) string {
			if strings.HasPrefix(reference, "$$") {
				return reference[1:]
			}
			variable := client.EnvReference.FindStringSubmatch(reference)[1]
			value, set := f.lookup(variable)
			if isCredentialVariable(variable) {
				err = f.errorAt(n, "environment variable %s is a credential of Trellis, and must not be used in settings", variable)
			} else if !set {
				err = f.errorAt(n, "environment variable %s is not set; set it, or add it to the vars of the project's environment", variable)
			}
			return value
		}))
		return err
	case (tag == "!!int" || tag == "!!float") && json.Valid([]byte(n.Value)): // Keep all digits.
		f.json = append(f.json, n.Value...)
		return nil
	case (tag == "!!int" || tag == "!!float") && strings.ContainsAny(n.Value, "0123456789") && !plainNumber.MatchString(n.Value):
		return f.errorAt(n, "value %.100s is ambiguous; quote it if it is text, or write the number in plain decimal digits, without a plus sign or leading zeros", n.Value)
	case !strings.HasPrefix(tag, "!!"):
		return f.errorAt(n, "a value that starts with ! must be quoted")
	}
	var value any
	var text []byte
	if err = n.Decode(&value); err == nil {
		text, err = json.Marshal(value)
	}
	if err != nil {
		return f.errorAt(n, "value %.100q cannot be represented in JSON", n.Value)
	}
	f.json = append(f.json, text...)
	return nil
}

func appendJSONString(dst []byte, text string) []byte {
	return append(dst, encodeValue(text)...)
}

// encodeValue encodes a value that was decoded from JSON, which cannot fail.
func encodeValue(value any) json.RawMessage {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}

// locate adds the file name and line to an error from the server. The server starts its message
// with the path of the invalid setting, and quotes an unknown key below that path.
func (f *configFile) locate(err error) error {
	rejected, ok := errors.AsType[*client.RequestError](err)
	if !ok {
		return err
	}
	var found configKey
	for _, key := range f.keys {
		if len(key.path) > len(found.path) && strings.HasPrefix(rejected.Description, key.path+": ") {
			found = key
		}
	}
	if found.path == "" {
		return err
	}
	if found.line == 0 {
		return fmt.Errorf("%s: %s", found.file, rejected.Description)
	}
	for _, key := range f.keys {
		name := key.path[strings.LastIndexByte(key.path, '.')+1:]
		if key.file == found.file && strings.HasPrefix(key.path, found.path+".") && unknownKey(rejected.Description) == name {
			found.line = key.line
			break
		}
	}
	return fmt.Errorf("%s:%d: %s", found.file, found.line, rejected.Description)
}

var unknownKeyMessage = regexp.MustCompile(`unknown [a-z ]+("(?:[^"\\]|\\.)*")`)

// unknownKey returns the key that an error message reports as unknown, or "" if there is none.
func unknownKey(message string) string {
	match := unknownKeyMessage.FindStringSubmatch(message)
	if match == nil {
		return ""
	}
	key, _ := strconv.Unquote(match[1])
	return key
}

// writeConfigYAML writes a configuration, given as JSON, as YAML with sorted keys.
func writeConfigYAML(w io.Writer, config json.RawMessage) error {
	var value any
	decoder := json.NewDecoder(bytes.NewReader(config))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		return fmt.Errorf("decode configuration: %w", err)
	}
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	return errors.Join(encoder.Encode(yamlNode(value)), encoder.Close())
}

// yamlNode converts a decoded JSON value to YAML. Lists of scalars are written on one line.
func yamlNode(value any) *yaml.Node {
	switch value := value.(type) {
	case map[string]any:
		n := &yaml.Node{Kind: yaml.MappingNode}
		for _, key := range slices.Sorted(maps.Keys(value)) {
			n.Content = append(n.Content, yamlString(key), yamlNode(value[key]))
		}
		return n
	case []any:
		n := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
		for _, element := range value {
			n.Content = append(n.Content, yamlNode(element))
			if n.Content[len(n.Content)-1].Kind != yaml.ScalarNode {
				n.Style = 0
			}
		}
		return n
	case string:
		// A stored value must not be able to read the environment of whoever applies the file.
		return yamlString(client.EnvReference.ReplaceAllString(value, "$$$0"))
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(value)}
}

func yamlString(value string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value}
	if value == "<<" || strings.ContainsFunc(value, unicode.IsControl) {
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}

// variableLookup returns a function that looks up a variable in the vars of a project's
// environment, then in the process's environment, and then in secrets. p and secrets may be nil.
func variableLookup(p *client.Project, env string, secrets map[string]string) func(name string) (string, bool) {
	var vars map[string]string
	if p != nil {
		vars = p.Environments[env].Vars
	}
	return func(name string) (string, bool) {
		if value, ok := vars[name]; ok {
			return value, true
		}
		if value, ok := os.LookupEnv(name); ok {
			return value, true
		}
		value, ok := secrets[name]
		return value, ok
	}
}

// readConfigFile is like [parseConfigFile] for a file, and includes the files that its branding
// names.
func readConfigFile(name string, lookup func(variable string) (string, bool)) (*configFile, error) {
	text, err := textfile.Read(name)
	if err != nil {
		return nil, err
	}
	f, err := parseConfigFile(name, text, lookup)
	if err != nil {
		return nil, err
	}
	return f, f.includeBrandingFiles()
}

// projectSettings reads the application settings of the project file for the environment env. If
// local is true, the local secrets also supply variables.
func projectSettings(p *client.Project, env string, local bool) (_ *configFile, err error) {
	var secrets map[string]string
	if local {
		secrets, err = p.LocalSecrets()
	}
	if err != nil {
		return nil, err
	}
	return readConfigFile(p.File(), variableLookup(p, env, secrets))
}
