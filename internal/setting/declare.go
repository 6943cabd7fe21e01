package setting

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"time"
)

var (
	validTags = regexp.MustCompile(`^((key|help|default|bare|range|choices|unit|requires):"(\\.|[^"\\])+" ?)+$`)
	validKey  = regexp.MustCompile(`^[a-z][a-z0-9]*(-[a-z0-9]+)*$`)
	secretKey = regexp.MustCompile(`(password|secret|token|(access|api|private|secret)-key)$`)
)

// Of returns the settings of the structs that configs point to, including the settings of nested
// structs. It does not follow pointers in fields. It panics if a declaration is invalid.
func Of(configs ...any) List {
	var l List
	for _, config := range configs {
		l = appendFields(l, reflect.ValueOf(config).Elem())
	}
	for _, s := range l {
		if err := s.declare(l); err != nil {
			panic(fmt.Errorf("invalid declaration of setting %q: %w", s.Key, err))
		}
	}
	return l
}

func appendFields(l List, config reflect.Value) List {
	for field, value := range config.Fields() {
		key, noFlag := strings.CutSuffix(field.Tag.Get("key"), ",noflag")
		if help := field.Tag.Get("help"); key != "" || help != "" {
			l = append(l, &Setting{Key: key, Help: help, HasFlag: !noFlag, Bare: field.Tag.Get("bare"), field: value, tag: field.Tag})
		} else if value.Kind() == reflect.Struct {
			l = appendFields(l, value)
		}
	}
	return l
}

// declare validates the tags of s, which is an element of all, and completes s from them.
func (s *Setting) declare(all List) (err error) {
	s.Default, s.Requires = inputZero(s.field.Type()), all.Lookup(s.tag.Get("requires"))
	switch {
	case !isValidTag(s.tag):
		return errors.New("unknown, empty or malformed tag")
	case !validKey.MatchString(s.Key):
		return errors.New("key must consist of lowercase words that are separated by hyphens")
	case all.Lookup(s.Key) != s:
		return errors.New("duplicate key")
	case s.Help == "":
		return errors.New("missing help")
	case s.HasFlag && secretKey.MatchString(s.Key):
		return errors.New(`a secret must not have a flag; append ",noflag" to the key`)
	case s.Default == nil || !s.field.CanSet():
		return errors.New("field must be exported and have a supported type")
	case s.tag.Get("requires") != "" && s.Requires == nil:
		return errors.New("requires must be the key of a setting in the same configuration")
	case s.tag.Get("choices") != "" && s.Default != "":
		return errors.New("only a string may have choices")
	case s.tag.Get("unit") != "" && (s.unit() == 1 || s.Default != int64(0)):
		return errors.New("unit must be MiB, and the field must be an integer")
	}
	if bounds, ok := s.tag.Lookup("range"); ok && !s.parseRange(bounds) {
		return errors.New(`range must be "MIN,MAX" or "MIN,", and the field must be a number or a duration`)
	}
	if text, ok := s.tag.Lookup("default"); ok {
		if s.Default, err = s.parse(text); err == nil && s.isRestricted() {
			err = s.check(s.Default)
		}
		if err != nil {
			return fmt.Errorf("invalid default: %w", err)
		}
	}
	return nil
}

// checkedTags maps a tag to whether it matches validTags, which is slow for a long help text.
var checkedTags sync.Map

func isValidTag(tag reflect.StructTag) bool {
	valid, ok := checkedTags.Load(tag)
	if !ok {
		valid = validTags.MatchString(string(tag))
		checkedTags.Store(tag, valid)
	}
	return valid.(bool)
}

// parseRange sets s.min and s.max from a range tag, and reports whether the tag is valid.
func (s *Setting) parseRange(bounds string) bool {
	parseBound := func(text string) float64 {
		value, err := s.parse(text)
		if err != nil {
			return math.NaN()
		}
		if text == "" || !reflect.ValueOf(value).CanConvert(reflect.TypeFor[float64]()) {
			return math.NaN()
		}
		return toFloat(value)
	}
	low, high, ok := strings.Cut(bounds, ",")
	s.min, s.max = parseBound(low), math.Inf(1)
	if high != "" {
		s.max = parseBound(high)
	}
	return ok && s.min <= s.max // false if a bound is NaN
}

// inputZero returns the zero value of the type in which an operator specifies a field of type t, or
// nil if t is not supported.
func inputZero(t reflect.Type) any {
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[[]string](), reflect.PointerTo(t).Implements(reflect.TypeFor[ListParser]()):
		return []string(nil)
	case t == reflect.TypeFor[time.Duration]():
		return time.Duration(0)
	case kind == reflect.String, t == reflect.TypeFor[[]byte]():
		return ""
	case kind == reflect.Bool:
		return false
	case kind == reflect.Int, kind == reflect.Int64, kind == reflect.Uint64:
		return int64(0)
	case kind == reflect.Float64:
		return 0.0
	}
	return nil
}
