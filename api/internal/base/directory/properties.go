package directory

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Each custom property of an organization or administrator, and each organization setting, is
// stored as a separate top-level property of the record, with a prefix added to its name. This lets
// concurrent requests change different properties without overwriting each other.
const (
	customPrefix  = "p:"
	settingPrefix = "c:"

	maxCustomName   = 256       // maximum length of a custom property name, in bytes
	maxCustomBytes  = 64 << 10  // maximum size of the custom properties in one request, in bytes
	maxStoredCustom = 256 << 10 // maximum total size of the custom properties of one record, in bytes
)

// Fields holds the top-level fields of a record or patch, as compact JSON values keyed by name.
type Fields map[string]json.RawMessage

// JSON encodes the fields as a compact JSON object.
func (f Fields) JSON() []byte {
	var b jsontext.Builder
	for _, name := range slices.Sorted(maps.Keys(f)) {
		b.Key(quoted(name)).Raw(f[name])
	}
	return b.Finish()
}

// Entity returns a new entity with the fields as its content, for storage in the management
// application.
func (f Fields) Entity() command.NewEntity {
	id := entity.NewID()
	created, _ := id.Time()
	return command.NewEntity{ID: id, Created: created, Modified: created, JSON: f.JSON()}
}

// Set sets a field to value, which must be a string or a bool.
func (f Fields) Set(name string, value any) {
	switch v := value.(type) {
	case bool:
		f[name] = strconv.AppendBool(nil, v)
	case string:
		f[name] = quoted(v)
	}
}

// quoted encodes text as a JSON string, replacing invalid UTF-8.
func quoted(text string) []byte {
	b, err := json.Marshal(text)
	if err != nil {
		panic(fmt.Sprintf("directory: encode string as JSON: %v", err))
	}
	return b
}

// SetCustom adds custom properties to f. A value of null or "" removes the property. If several
// names differ only in case, the last one in sorted order wins. SetCustom returns an
// IllegalArgument error if a name is empty or too long, and an EntityTooLarge error if the
// properties are too large in total.
func (f Fields) SetCustom(properties map[string]json.RawMessage) error {
	names := make([]string, 0, len(properties))
	size := 0
	for name, value := range properties {
		if name == "" || len(name) > maxCustomName {
			return fault.New(fault.IllegalArgument, "property name must be 1 to %d bytes long (got %d)", maxCustomName, len(name))
		}
		names = append(names, name)
		size += len(name) + len(value)
	}
	if size > maxCustomBytes {
		return fault.New(fault.EntityTooLarge, "properties must not exceed %d bytes", maxCustomBytes)
	}
	slices.Sort(names)
	spelled := map[string]string{}
	for _, name := range names {
		folded := casefold.String(name)
		delete(f, customPrefix+spelled[folded])
		spelled[folded] = name
		f[customPrefix+name] = properties[name]
	}
	return nil
}

// AdmitPatch validates a patch for the record of an organization, administrator or application. It
// returns an EntityTooLarge error if the custom properties would exceed their size limit. On
// success, the caller must call done after proposing the patch. Until then, other patches to the
// same record block on this node, so that concurrent requests cannot together exceed the limit.
func (d *Directory) AdmitPatch(ctx context.Context, collection string, id entity.ID, patch []byte) (done func(), err error) {
	if customSize(collection, patch) == 0 {
		return func() {}, nil
	}
	done = d.patching(ctx, fairshare.Address(auth.AddressOf(ctx)), id)
	if done == nil {
		return nil, fault.New(fault.Overloaded, "too many concurrent property updates; retry later")
	}
	fresh := entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})
	err = d.withView(fresh, entity.Management, func(v *storage.View) error {
		e, ok, err := find(v, entity.Management, collection, id)
		if err != nil {
			return err
		}
		if !ok { // A missing record is not an error here; it is reported when the patch is applied.
			return nil
		}
		merged, err := new(jsontext.Merger).Merge(e.JSON, patch, nil)
		if err != nil {
			return err
		}
		if size := customSize(collection, merged); size > maxStoredCustom && size > customSize(collection, e.JSON) {
			return fault.New(fault.EntityTooLarge, "custom properties must not exceed %d bytes in total (got %d)", maxStoredCustom, size)
		}
		return nil
	})
	if err != nil {
		done()
		return nil, err
	}
	return done, nil
}

// customSize returns the size in bytes of the custom properties in a record or patch of the given
// collection.
func customSize(collection string, object []byte) (size int) {
	for m := range jsontext.Members(object) {
		name := m.Name()
		if strings.HasPrefix(name, customPrefix) || (collection == applicationsName && !IsServerProperty(name)) {
			size += len(m.Key) + len(m.Value) + len(":,")
		}
	}
	return size
}

// secretFields lists the request body fields that are never stored as custom properties.
var secretFields = []string{
	"password", "oldpassword", "newpassword", "pin", "access_token", "client_id", "client_secret", "credentials", "credentialsHistory",
}

// CustomProperties is like [Members] but also omits credentials such as tokens and client secrets.
func CustomProperties(text []byte, exclude ...string) (map[string]json.RawMessage, error) {
	return Members(text, slices.Concat(secretFields, exclude)...)
}

// Members parses a JSON object into a map from field names to compact JSON values. It omits the
// fields named in exclude, and removes fields named "password" from nested objects at any depth.
func Members(text []byte, exclude ...string) (map[string]json.RawMessage, error) {
	var all map[string]json.RawMessage
	var compact bytes.Buffer
	err := json.Compact(&compact, text)
	if err == nil {
		err = json.Unmarshal(compact.Bytes(), &all)
	}
	if err != nil {
		return nil, fault.Wrap(err, fault.JSONParse, "request body is not valid JSON")
	}
	for key, value := range all {
		if slices.ContainsFunc(exclude, func(n string) bool { return strings.EqualFold(key, n) }) {
			delete(all, key)
			continue
		}
		all[key] = withoutPasswords(value)
	}
	return all, nil
}

// WithoutEmpty deletes the map entries whose value is null or "", because such values do not create
// a property. It returns the same map.
func WithoutEmpty(all map[string]json.RawMessage) map[string]json.RawMessage {
	for key, value := range all {
		if s := string(value); s == "null" || s == `""` {
			delete(all, key)
		}
	}
	return all
}

// withoutPasswords returns a copy of a JSON object in which every field named "password" is
// removed, including from nested objects. The copy is compact, its fields are sorted by name, and
// only the last of any duplicate fields is kept. Values other than objects are returned unchanged.
func withoutPasswords(value json.RawMessage) json.RawMessage {
	if jsontext.First(value) != '{' {
		return value
	}
	return appendWithoutPasswords(make([]byte, 0, len(value)), value)
}

func appendWithoutPasswords(dst, value []byte) []byte {
	if value[0] != '{' {
		return append(dst, value...)
	}
	members := map[string]jsontext.Member{}
	for m := range jsontext.Members(value) {
		if name := m.Name(); !strings.EqualFold(name, "password") {
			members[name] = m
		}
	}
	dst = append(dst, '{')
	for i, name := range slices.Sorted(maps.Keys(members)) {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = appendWithoutPasswords(append(append(dst, members[name].Key...), ':'), members[name].Value)
	}
	return append(dst, '}')
}

// customPropertiesJSON returns the custom properties of a record as a JSON object.
func customPropertiesJSON(v *record) []byte {
	var b jsontext.Builder
	for m := range jsontext.Members(v.json) {
		if name, ok := strings.CutPrefix(m.Name(), customPrefix); ok {
			b.Name(name).Raw(m.Value)
		}
	}
	return b.Finish()
}

// SetSetting sets an organization setting. An empty value removes the setting.
func (f Fields) SetSetting(name, value string) { f.Set(settingPrefix+name, value) }

// settings returns the settings stored in an organization's record.
func settings(v *record) map[string]string {
	var all map[string]string
	for m := range jsontext.Members(v.json) {
		name, ok := strings.CutPrefix(m.Name(), settingPrefix)
		if !ok {
			continue
		}
		if value, ok := m.Text(); ok {
			if all == nil {
				all = map[string]string{}
			}
			all[name] = value
		}
	}
	return all
}

// HistorySize returns the number of previous passwords that the organization's members may not
// reuse. The value comes from the passwordHistorySize property, which is an integer or a numeric
// string.
func (o *Organization) HistorySize() int64 {
	for m := range jsontext.Members(o.Properties) {
		if !m.IsExactly("passwordHistorySize") {
			continue
		}
		size, ok := m.Text()
		if !ok {
			size = string(m.Value)
		}
		if n, err := strconv.ParseInt(strings.TrimSpace(size), 10, 64); err == nil {
			return n
		}
	}
	return 0
}
