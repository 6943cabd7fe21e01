package provider

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// Set maps provider names to providers.
type Set map[string]Provider

// Of returns the provider of a validated notifier.
func (s Set) Of(n Notifier) (Provider, error) {
	p, ok := s[n.Provider()]
	if !ok {
		return nil, fault.New(fault.IllegalArgument, "unknown provider %.64q", n.Provider())
	}
	return p, nil
}

// Check validates a client's input and merges it with the stored notifier, if any. Omitted
// properties and secrets keep their stored values, and null removes a property. Custom properties
// are preserved, but secrets of other providers are discarded. Check returns an IllegalArgument or
// RequiredProperty error if the input is invalid.
//
// Submitted values are kept unchanged, except that provider and environment are lowercased. Check
// also sets the derived properties: certInfo, projectId, a bundleId taken from a certificate, and
// generated keys. The result shares no memory with the input.
func (s Set) Check(in Input) (Notifier, error) {
	name, err := s.name(&in)
	if err != nil {
		return Notifier{}, err
	}
	if _, ok := in.Members["certInfo"]; ok {
		return Notifier{}, fault.New(fault.IllegalArgument, "property certInfo is read-only")
	}
	if _, ok := in.Files["certInfo"]; ok {
		return Notifier{}, fault.New(fault.IllegalArgument, "property certInfo is read-only")
	}
	// Reject names that look like misspelled settings. They would otherwise be stored as custom
	// properties and have no effect.
	for _, sent := range slices.Sorted(maps.Keys(in.Members)) {
		if err := fault.CheckSpelling("notifier setting", sent, slices.Concat(providerProperties, secretNames, []string{"provider"})...); err != nil {
			return Notifier{}, err
		}
	}
	for _, part := range slices.Sorted(maps.Keys(in.Files)) {
		if err := fault.CheckKnown("notifier file", part, secretNames...); err != nil {
			return Notifier{}, err
		}
	}
	if in.Stored != nil && in.Stored.Provider() != name {
		in.Stored = withoutProvider(*in.Stored)
	}
	n := merge(&in)
	n.Set("provider", name)
	if err := s[name].Check(&in, &n); err != nil {
		return Notifier{}, err
	}
	return n, nil
}

func (s Set) name(in *Input) (string, error) {
	name, err := in.Text("provider", 64)
	if err != nil {
		return "", err
	}
	if name == "" && in.Stored != nil {
		name = in.Stored.Provider()
	}
	if name == "" {
		return "", fault.New(fault.RequiredProperty, "notifier is missing the required property \"provider\"")
	}
	name = strings.ToLower(name)
	if _, ok := s[name]; !ok {
		valid := strings.Join(slices.Sorted(maps.Keys(s)), ", ")
		return "", fault.New(fault.IllegalArgument, "unknown provider %.64q; must be one of %s", name, valid)
	}
	return name, nil
}

// withoutProvider returns a copy of n without its secrets and provider-specific properties.
func withoutProvider(n Notifier) *Notifier {
	kept := Notifier{Properties: maps.Clone(n.Properties)}
	for _, property := range providerProperties {
		delete(kept.Properties, property)
	}
	return &kept
}

// merge overlays the submitted properties on the stored notifier. It copies the stored secrets
// unchanged. Provider.Check later applies the submitted secrets and sets the derived properties.
func merge(in *Input) Notifier {
	n := Notifier{Properties: map[string]json.RawMessage{}, Secrets: Secrets{}}
	if in.Stored != nil {
		for property, value := range in.Stored.Properties {
			n.Properties[property] = slices.Clone(value)
		}
		maps.Copy(n.Secrets, in.Stored.Secrets)
	}
	for property, value := range in.Members {
		switch {
		case IsSecret(property) || isDerived(property):
		case string(value) == "null":
			delete(n.Properties, property)
		default:
			n.Properties[property] = slices.Clone(value)
		}
	}
	delete(n.Properties, "verified")
	delete(n.Properties, "verifyMessage")
	return n
}

// isDerived reports whether a property is set only by the server, never by clients.
func isDerived(property string) bool {
	return property == "certInfo" || property == "projectId" || property == "verified" || property == "verifyMessage"
}
