package app

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/textfile"
)

// templateParts lists the suffixes of the files of an email template. The first match applies.
var templateParts = []struct{ suffix, name string }{{".subject.txt", "subject"}, {".txt", "text"}, {".html", "html"}}

// brandingFiles adds the files of a project to the branding of its configuration.
type brandingFiles struct {
	config   *configFile
	files    fs.FS // directory of the configuration; no path or link can leave it
	branding map[string]any
	bytes    int // size of the files read so far
}

// includeBrandingFiles replaces branding.templates and branding.translations with the content of a
// directory, if they name one. It leaves a malformed branding for the server to reject.
func (f *configFile) includeBrandingFiles() error {
	var sections map[string]json.RawMessage
	b := brandingFiles{config: f}
	isObject := json.Unmarshal(f.json, &sections) == nil && json.Unmarshal(sections["branding"], &b.branding) == nil
	emails, hasEmails := b.branding["templates"].(string)
	translations, hasTranslations := b.branding["translations"].(string)
	if !isObject || (!hasEmails && !hasTranslations) {
		return nil
	}
	root, err := os.OpenRoot(filepath.Dir(f.name))
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // The directory is only read.
	b.files = root.FS()
	if hasTranslations {
		if err := b.include("translations", translations, b.addMessages); err != nil {
			return err
		}
	}
	if hasEmails {
		if err := b.include("templates", emails, b.addTemplatePart); err != nil {
			return err
		}
	}
	sections["branding"] = encodeValue(b.branding)
	f.json = encodeValue(sections)
	return nil
}

// include removes a setting that names dir, and calls add for each file below dir that is not
// hidden. add gets the path of the file relative to the configuration and relative to dir.
func (b *brandingFiles) include(setting, dir string, add func(file, relative string) error) error {
	delete(b.branding, setting)
	dir = path.Clean(dir)
	if !fs.ValidPath(dir) || dir == "." {
		return fmt.Errorf("%s: branding.%s must be a mapping, or a directory below that of this file (got %.100q)", b.config.name, setting, dir)
	}
	b.config.directories = append(b.config.directories, b.path(dir))
	return fs.WalkDir(b.files, dir, func(file string, entry fs.DirEntry, err error) error {
		if err != nil {
			return fmt.Errorf("%s: branding.%s: %w", b.config.name, setting, err)
		}
		hidden := file != dir && strings.HasPrefix(entry.Name(), ".")
		switch {
		case hidden && entry.IsDir():
			return fs.SkipDir
		case hidden || entry.IsDir():
			return nil
		case file == dir:
			return fmt.Errorf("%s: branding.%s: %s is not a directory", b.config.name, setting, dir)
		}
		return add(file, strings.TrimPrefix(file, dir+"/"))
	})
}

// path returns the name of a file for the operating system and for messages.
func (b *brandingFiles) path(file string) string {
	return filepath.Join(filepath.Dir(b.config.name), filepath.FromSlash(file))
}

func (b *brandingFiles) read(file string) ([]byte, error) {
	r, err := b.files.Open(file)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }() // The file is only read.
	text, err := io.ReadAll(io.LimitReader(r, maxConfigBytes+1))
	if err != nil {
		return nil, err
	}
	b.bytes += len(text)
	if b.bytes > maxConfigBytes {
		return nil, fmt.Errorf("%s: emails and translations exceed %d bytes in total", b.path(file), maxConfigBytes)
	}
	return textfile.Decode(b.path(file), text)
}

// set stores the content of a file at a path in the branding, which must not have a value yet.
func (b *brandingFiles) set(file string, value any, keys ...string) error {
	parent := b.branding
	last := len(keys) - 1
	for _, key := range keys[:last] {
		if parent[key] == nil {
			parent[key] = map[string]any{}
		}
		child, isMapping := parent[key].(map[string]any)
		if !isMapping {
			return fmt.Errorf("%s: %s in the branding must be a mapping", b.config.name, key)
		}
		parent = child
	}
	if parent[keys[last]] != nil {
		return fmt.Errorf("%s: branding.%s is already set; remove one of the two", b.path(file), strings.Join(keys, "."))
	}
	parent[keys[last]] = value
	return nil
}

// addMessages adds a file with the text of the hosted pages in one language.
func (b *brandingFiles) addMessages(file, relative string) error {
	extension := path.Ext(relative)
	if strings.Contains(relative, "/") || (extension != ".yaml" && extension != ".yml" && extension != ".json") {
		return fmt.Errorf("%s: name of a translation must be LANGUAGE.yaml or LANGUAGE.json", b.path(file))
	}
	tag := strings.TrimSuffix(relative, extension)
	text, err := b.read(file)
	if err != nil {
		return err
	}
	messages := &configFile{name: b.path(file), lookup: b.config.lookup}
	setting := "branding.translations." + tag
	if err := messages.parse(text, setting+".messages"); err != nil {
		return err
	}
	b.bytes += max(0, len(messages.json)-len(text)) // YAML aliases expand.
	b.config.keys = append(b.config.keys, configKey{file: messages.name, path: setting, line: 1})
	b.config.keys = append(b.config.keys, messages.keys...)
	return b.set(file, json.RawMessage(messages.json), "translations", tag, "messages")
}

// messagesPath matches the path of the messages of one language.
var messagesPath = regexp.MustCompile(`^branding\.translations\.[^.]+\.messages$`)

// convertMessages appends the messages in the mapping n to f.json. It flattens nested mappings by
// joining their keys with periods.
func (f *configFile) convertMessages(n *yaml.Node, setting string) error {
	f.json = append(f.json, '{')
	if err := f.appendMessages(n, setting, "", map[string]bool{}); err != nil {
		return err
	}
	f.json = append(f.json, '}')
	return nil
}

// appendMessages appends the messages in the mapping n, with a prefix before each key. It adds the
// keys to seen.
func (f *configFile) appendMessages(n *yaml.Node, setting, prefix string, seen map[string]bool) error {
	const maxKeyBytes = 512 // This also ends a cycle of aliases.
	entries, err := client.YAMLEntries(f.name, n)
	if err != nil {
		return err
	}
	if len(entries) == 0 && prefix != "" {
		return f.errorAt(n, "message %.100q must be a string", strings.TrimSuffix(prefix, "."))
	}
	for _, e := range entries {
		key := prefix + e.Key
		value := cmp.Or(e.Value.Alias, e.Value)
		switch {
		case len(key) > maxKeyBytes:
			return f.errorAt(e.Position, "key %.100q exceeds %d bytes", key, maxKeyBytes)
		case value.Kind == yaml.MappingNode:
			err = f.appendMessages(value, setting, key+".", seen)
		case seen[key]:
			return f.errorAt(e.Position, "message %.100q must appear only once", key)
		case value.ShortTag() != "!!str" && value.ShortTag() != "!!timestamp":
			return f.errorAt(e.Position, "message %.100q must be a string; put its text in quotes", key)
		default:
			if len(seen) > 0 {
				f.json = append(f.json, ',')
			}
			seen[key] = true
			f.keys = append(f.keys, configKey{f.name, setting + "." + key, e.Position.Line})
			f.json = append(appendJSONString(f.json, key), ':')
			err = f.convert(value, setting, 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addTemplatePart adds a file with the subject, text or HTML of an email. It ignores other types of
// files, such as the sources from which a tool generates the HTML.
func (b *brandingFiles) addTemplatePart(file, relative string) error {
	for _, part := range templateParts {
		name, matches := strings.CutSuffix(relative, part.suffix)
		if !matches {
			continue
		}
		keys := []string{"templates", name}
		if tag, key, isTranslated := strings.Cut(name, "/"); isTranslated {
			keys = []string{"translations", tag, "templates", key}
		}
		text, err := b.read(file)
		if err != nil {
			return err
		}
		value := strings.TrimPrefix(string(text), "\ufeff")
		if part.name == "subject" {
			value = strings.TrimSpace(value)
		}
		files := b.path(strings.TrimSuffix(file, part.suffix) + ".*")
		b.config.keys = append(b.config.keys, configKey{file: files, path: "branding." + strings.Join(keys, ".")})
		return b.set(file, value, append(keys, part.name)...)
	}
	return nil
}
