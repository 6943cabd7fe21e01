package apns

import (
	"encoding/base64"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
)

// Check validates an Apple notifier and fills in its derived properties. If the client submits a
// signing key but no certificate, any stored certificate is removed, and vice versa.
func (p *Provider) Check(in *provider.Input, n *provider.Notifier) error {
	environment := strings.ToLower(n.Text("environment"))
	if !slices.Contains([]string{production, development, mock}, environment) {
		return fault.New(fault.IllegalArgument, "environment must be production, development or mock (got %.40q)", environment)
	}
	n.Set("environment", environment)
	if in.Form && !in.Has("p12Certificate") && !in.Has("authKey") {
		return fault.New(fault.IllegalArgument, "form is missing the file part p12Certificate")
	}
	given, err := bundleID(in)
	if err != nil {
		return err
	}
	delete(n.Properties, "topic")
	n.SetText("bundleId", firstNonEmpty(given, n.Text("bundleId")))

	newKey := in.Has("authKey")
	newCertificate := in.Has("p12Certificate")
	stored := provider.Secrets{}
	if in.Stored != nil {
		stored = in.Stored.Secrets
	}
	withKey := newKey || (stored["authKey"] != "" && !newCertificate)
	withCertificate := newCertificate || (stored["p12Certificate"] != "" && !newKey)
	clear(n.Secrets)
	if !withKey && !withCertificate {
		return fault.New(fault.RequiredProperty, "apple notifier is missing p12Certificate or authKey")
	}
	if withCertificate {
		if err := p.checkCertificate(in, n, given, newCertificate); err != nil {
			return err
		}
	} else {
		delete(n.Properties, "certInfo")
	}
	if withKey {
		return checkKey(in, n)
	}
	delete(n.Properties, "keyId")
	delete(n.Properties, "teamId")
	return nil
}

// bundleID returns the APNs topic that the client submitted in the bundleId or topic property.
func bundleID(in *provider.Input) (string, error) {
	for _, property := range []string{"bundleId", "topic"} {
		text, err := in.Text(property, maxTopicLen)
		if err != nil {
			return "", err
		}
		if text != "" && !isTopic(text) {
			return "", fault.New(fault.IllegalArgument, "%s is not a valid APNs topic", property)
		}
		if text != "" {
			return text, nil
		}
	}
	return "", nil
}

func firstNonEmpty(values ...string) string {
	for _, text := range values {
		if text != "" {
			return text
		}
	}
	return ""
}

const maxTopicLen = 256

// isTopic reports whether text is a valid topic that can be sent in an HTTP header.
func isTopic(text string) bool {
	return text != "" && len(text) <= maxTopicLen && !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

func checkKey(in *provider.Input, n *provider.Notifier) error {
	text, err := in.Secret("authKey")
	if err != nil {
		return err
	}
	if _, err := parseKey(text); err != nil {
		return err
	}
	for _, property := range []string{"keyId", "teamId"} {
		id, err := in.Text(property, 64)
		if err != nil {
			return err
		}
		id = firstNonEmpty(id, n.Text(property))
		if id == "" {
			return fault.New(fault.RequiredProperty, "apple notifier with authKey is missing %s", property)
		}
		if len(id) != 10 || strings.ContainsFunc(id, notAlphanumeric) {
			return fault.New(fault.IllegalArgument, "%s must consist of exactly 10 letters or digits", property)
		}
		n.Set(property, id)
	}
	if n.Text("bundleId") == "" {
		return fault.New(fault.RequiredProperty, "apple notifier with authKey is missing bundleId")
	}
	n.SetSecret("authKey", text)
	return nil
}

func notAlphanumeric(r rune) bool {
	return (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
}

// checkCertificate validates the notifier's certificate, which is either newly submitted or already
// stored. The string argument is the APNs topic that the client submitted, if any.
func (p *Provider) checkCertificate(in *provider.Input, n *provider.Notifier, given string, isNew bool) error {
	content, filename, err := in.Bytes("p12Certificate")
	if err != nil {
		return err
	}
	password, err := password(in)
	if err != nil {
		return err
	}
	if !isNew {
		if content, err = base64.StdEncoding.DecodeString(in.Stored.Secrets["p12Certificate"]); err != nil {
			return fault.Wrap(err, fault.Corrupt, "stored certificate is malformed")
		}
	}
	pair, err := openP12(content, password)
	if err != nil {
		return fault.Wrap(err, fault.IllegalArgument, "cannot open p12Certificate: invalid PKCS#12 file or wrong certificatePassword")
	}
	if !p.cfg.Now().Before(pair.leaf.NotAfter) {
		return fault.New(fault.IllegalArgument, "p12Certificate expired on %s", pair.leaf.NotAfter.UTC().Format(dateLayout))
	}
	if isNew {
		n.Set("certInfo", certInfo(pair.leaf, filename))
		topics := certTopics(pair.leaf)
		if given == "" && len(topics) > 0 && !slices.Contains(topics, n.Text("bundleId")) {
			n.SetText("bundleId", topics[0])
		}
	}
	n.SetSecret("p12Certificate", base64.StdEncoding.EncodeToString(content))
	n.SetSecret("certificatePassword", password)
	return nil
}

// password returns the submitted certificate password, which may be empty, or the stored password
// if none was submitted.
func password(in *provider.Input) (string, error) {
	if value, ok := in.Members["certificatePassword"]; ok {
		text, isText := provider.JSONString(value)
		if (!isText && string(value) != "null") || len(text) > 1024 {
			return "", fault.New(fault.IllegalArgument, "certificatePassword must be a string of at most 1024 bytes")
		}
		if in.Form {
			text = strings.TrimSpace(text)
		}
		return text, nil
	}
	if in.Stored != nil {
		return in.Stored.Secrets["certificatePassword"], nil
	}
	return "", nil
}
