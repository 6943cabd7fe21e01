// Package setting reads the declarations of the operator's settings from struct tags. A setting is
// a field in the configuration of the component that uses it:
//
//	MaxTTL time.Duration `key:"lease-max-ttl" default:"1h" range:"1s,24h" help:"maximum lifetime of a lease"`
//
// The field is a string, []byte, bool, int, int64, uint64, float64, [time.Duration], []string or
// [ListParser]. The tags key and help are required:
//
//   - key is the name of the flag and of the key in the configuration file. It also determines the
//     environment variable. The suffix ",noflag" omits the flag. Secrets need the suffix, because
//     other users of a machine can read command lines.
//   - help is the description in the help text and on the reference page.
//   - default is the default value, written as in an environment variable. If the tag is absent,
//     the default is the zero value.
//   - bare is the value of a list's flag that is given without "=" and a value.
//   - range has the form "MIN,MAX" or "MIN,". Both bounds are inclusive.
//   - choices lists the allowed strings, separated by commas.
//   - unit:"MiB" means that the operator and the other tags specify MiB, and the field holds bytes.
//   - requires is the key of another setting. While that setting is empty or false, this one has no
//     effect, and its range and choices are not checked.
package setting

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-viper/mapstructure/v2"
)

// ListParser is implemented by a pointer to a field that holds a list setting in parsed form.
type ListParser interface {
	// ParseList replaces the receiver's value. It must accept an empty list.
	ParseList(entries []string) error
}

// Setting is a declaration that is bound to a field of one configuration.
type Setting struct {
	Key      string
	Help     string
	HasFlag  bool
	Bare     string
	Default  any      // a string, bool, int64, float64, time.Duration or []string
	Requires *Setting // may be nil

	field    reflect.Value
	tag      reflect.StructTag
	min, max float64
}

// String returns the setting's name for messages: its flag if it has one, and otherwise its key.
func (s *Setting) String() string {
	if s.HasFlag {
		return "--" + s.Key
	}
	return s.Key
}

// Effective reports whether the setting that s requires, if any, is neither empty nor false.
func (s *Setting) Effective() bool { return s.Requires == nil || !s.Requires.field.IsZero() }

// Text formats the current value for display. It separates the entries of a list with spaces.
func (s *Setting) Text() string {
	if _, isList := s.Default.([]string); isList {
		return strings.TrimSuffix(strings.TrimPrefix(fmt.Sprint(s.field), "["), "]")
	}
	return fmt.Sprint(s.get())
}

var leadingZeros = regexp.MustCompile(`^([+-]?)0[0_]*(\d)`)

// parse converts an operator's value to the type of s.Default.
func (s *Setting) parse(value any) (any, error) {
	if text, ok := value.(string); ok {
		switch s.Default.(type) {
		case time.Duration:
			return time.ParseDuration(text)
		case []string:
			return strings.FieldsFunc(text, func(r rune) bool { return r == ',' }), nil
		case int64:
			value = leadingZeros.ReplaceAllString(text, "$1$2") // They would make the number octal.
		}
	}
	result := reflect.New(reflect.TypeOf(s.Default))
	err := mapstructure.WeakDecode(value, result.Interface())
	if named, ok := errors.AsType[*mapstructure.DecodeError](err); ok {
		err = named.Unwrap() // Omit the field name, which is empty.
	}
	return result.Elem().Interface(), err
}

// set stores an operator's value in the field, or the default if the value is unset.
func (s *Setting) set(value any) error {
	if value == nil || (value == "" && s.isNumeric()) {
		value = s.Default
	}
	value, err := s.parse(value)
	if err != nil {
		return err
	}
	if parser, ok := s.field.Addr().Interface().(ListParser); ok {
		return parser.ParseList(value.([]string))
	}
	switch v := reflect.ValueOf(value); {
	case v.CanInt():
		s.field.Set(reflect.ValueOf(v.Int() * s.unit()).Convert(s.field.Type()))
		if s.get() != value {
			return fmt.Errorf("%v is out of range", value)
		}
	case v.IsZero(), v.Kind() == reflect.Slice && v.Len() == 0:
		s.field.SetZero() // An empty slice must be nil for [Setting.Effective].
	default:
		s.field.Set(v.Convert(s.field.Type()))
	}
	return nil
}

// isNumeric reports whether the setting is a number or a duration.
func (s *Setting) isNumeric() bool {
	v := reflect.ValueOf(s.Default)
	return v.CanInt() || v.CanFloat()
}

// get returns the field's value in the type and unit of s.Default. The field must not be a
// [ListParser].
func (s *Setting) get() any {
	value := s.field.Convert(reflect.TypeOf(s.Default)).Interface()
	if n, ok := value.(int64); ok {
		return n / s.unit()
	}
	return value
}

// unit returns the factor that converts an operator's integer to the field's value.
func (s *Setting) unit() int64 {
	if s.tag.Get("unit") == "MiB" {
		return 1 << 20
	}
	return 1
}

// isRestricted reports whether the setting has a range or choices.
func (s *Setting) isRestricted() bool { return s.tag.Get("range") != "" || s.tag.Get("choices") != "" }

// check returns an error if a restricted setting does not allow a parsed value.
func (s *Setting) check(value any) error {
	if text, ok := value.(string); ok {
		choices := strings.Split(s.tag.Get("choices"), ",")
		if slices.Contains(choices, text) {
			return nil
		}
		last := len(choices) - 1
		return fmt.Errorf("%s must be %s or %s (got %q)", s, strings.Join(choices[:last], ", "), choices[last], text)
	}
	if n := toFloat(value); n >= s.min && n <= s.max {
		return nil
	}
	low, high, _ := strings.Cut(s.tag.Get("range"), ",")
	if high == "" {
		return fmt.Errorf("%s must be at least %s (got %v)", s, low, value)
	}
	return fmt.Errorf("%s must be between %s and %s (got %v)", s, low, high, value)
}

func toFloat(number any) float64 {
	return reflect.ValueOf(number).Convert(reflect.TypeFor[float64]()).Float()
}

// List holds the settings of one configuration, in the order of their fields. See [Of].
type List []*Setting

// Lookup returns the setting with the given key, or nil if there is none.
func (l List) Lookup(key string) *Setting {
	for _, s := range l {
		if s.Key == key {
			return s
		}
	}
	return nil
}

// Keys returns the keys of all settings, sorted.
func (l List) Keys() []string {
	keys := make([]string, len(l))
	for i, s := range l {
		keys[i] = s.Key
	}
	slices.Sort(keys)
	return keys
}

// Apply sets every field to its entry in values, or to its default if the entry is missing or nil.
// A value has the field's type or is a string such as "true" or "5m". An empty string selects the
// default of a number or a duration, and is the zero value of other types.
// Apply ignores unknown keys and does not call [List.Check].
func (l List) Apply(values map[string]any) error {
	for _, s := range l {
		if err := s.set(values[s.Key]); err != nil {
			return fmt.Errorf("%s is invalid: %w", s, err)
		}
	}
	return nil
}

// Check returns an error if the field of an effective setting violates its range or choices.
func (l List) Check() error {
	for _, s := range l {
		if s.isRestricted() && s.Effective() {
			if err := s.check(s.get()); err != nil {
				return err
			}
		}
	}
	return nil
}

// WithDefaults returns a copy of the struct config in which every setting that was zero has its
// default. Like [Of], it panics if a declaration is invalid.
func WithDefaults[T any](config T) T {
	for _, s := range Of(&config) {
		if s.field.IsZero() {
			if err := s.set(nil); err != nil {
				panic(fmt.Errorf("invalid default of setting %s: %w", s.Key, err))
			}
		}
	}
	return config
}
