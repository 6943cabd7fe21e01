package pocketbase

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/ganigeorgiev/fexpr"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/storage/entity"
)

// callerID is the expression that PocketBase API rules use for the ID of the signed-in user.
const callerID = "@request.auth.id"

// authOptions holds the options of an auth collection that limit which users can sign in.
type authOptions struct {
	AuthRule     json.RawMessage `json:"authRule"` // null disables sign-in for all users
	PasswordAuth struct {
		Enabled *bool `json:"enabled"`
	} `json:"passwordAuth"`
	MFA struct {
		Enabled bool `json:"enabled"`
	} `json:"mfa"`

	// The following options were used before PocketBase 0.23.
	OnlyVerified       bool     `json:"onlyVerified"`
	AllowEmailAuth     *bool    `json:"allowEmailAuth"`
	AllowUsernameAuth  bool     `json:"allowUsernameAuth"`
	OnlyEmailDomains   []string `json:"onlyEmailDomains"`
	ExceptEmailDomains []string `json:"exceptEmailDomains"`
}

// maySignIn reports whether PocketBase allowed a user with the given verification status to sign
// in. It returns false if the auth rule is too complex to evaluate.
func (o *authOptions) maySignIn(verified bool) bool {
	switch strings.ReplaceAll(string(o.AuthRule), " ", "") {
	case "", `""`:
		return verified || !o.OnlyVerified
	case `"verified=true"`:
		return verified
	}
	return false
}

// passwordSuffices reports whether PocketBase allowed users to sign in with only a password.
func (o *authOptions) passwordSuffices() bool {
	enabled := func(option *bool) bool { return option == nil || *option }
	return enabled(o.PasswordAuth.Enabled) && !o.MFA.Enabled && (enabled(o.AllowEmailAuth) || o.AllowUsernameAuth)
}

// hasPublicFiles reports whether PocketBase allowed any caller to list and download the files in a
// field.
func (c *collection) hasPublicFiles(f field) bool {
	public := func(rule string) bool {
		text, unlocked := c.rules[rule]
		return unlocked && text == ""
	}
	return public("listRule") && public("viewRule") && !c.hides(f.Name) && !f.Protected
}

// restrict records settings for a collection that grant no more access than PocketBase did.
func (r *reader) restrict(c *collection) error {
	t := &translator{reader: r, collection: c}
	list := t.rule("listRule")
	view := t.rule("viewRule")
	a := importer.Access{Read: list.And(view), Create: t.rule("createRule"), Update: t.rule("updateRule"), Delete: t.rule("deleteRule")}
	if t.err != nil {
		return t.err
	}
	a.Lists, a.Reasons = t.lists, t.reasons
	if !slices.EqualFunc(list, view, slices.Equal) {
		a.Reasons = append(a.Reasons, "reading requires both listRule and viewRule")
	}
	hidden := slices.DeleteFunc(c.properties.Fields(), func(column string) bool { return !c.hides(column) })
	a.Model = &schema.Model{Hidden: c.properties.Names(hidden...)}
	if !c.hides("id") {
		a.Model.ReadOnly = c.properties.Names("id")
	}
	if c.isAuth() && !c.hides("verified") {
		a.Model.ReadOnly = append(a.Model.ReadOnly, c.properties.Names("verified")...)
	}
	if c.isUsers {
		c.restrictUsers(&a)
	} else if err := r.addConstraints(c, a.Model); err != nil {
		return err
	}
	r.spool.Restrict(c.target, a)
	return nil
}

// restrictUsers adds the restrictions that apply only to the users collection.
func (c *collection) restrictUsers(a *importer.Access) {
	// Permission to update a user also grants control of that user's email address and tokens.
	for _, rule := range []*importer.Condition{&a.Update, &a.Delete} {
		if own := rule.And(importer.Self()); !slices.EqualFunc(own, *rule, slices.Equal) {
			*rule, a.Reasons = own, append(a.Reasons, "users can modify only their own account")
		}
	}
	email := c.fields["email"]
	if a.Create != nil && len(email.OnlyDomains)+len(email.ExceptDomains)+len(c.auth.OnlyEmailDomains)+len(c.auth.ExceptEmailDomains) > 0 {
		a.Create, a.Reasons = nil, append(a.Reasons, "sign-up was limited by email domain")
	}
	// In Trellis, a new account can sign in immediately with only its password.
	if a.Create != nil && (!c.auth.maySignIn(false) || !c.auth.passwordSuffices()) {
		a.Create, a.Reasons = nil, append(a.Reasons, "sign-up is disabled, because a password was not sufficient for a new user to sign in")
	}
	visible := slices.DeleteFunc(c.properties.Fields(), func(column string) bool {
		return c.hides(column) || column == "email" || (column == "username" && (c.usernameIsEmail || c.fields[column].Hidden))
	})
	public := append([]string{}, c.properties.Names(visible...)...)
	public = public[:min(len(public), entity.MaxProtected)]
	a.Model.Public = &public
	if a.Read != nil && !slices.EqualFunc(a.Read, importer.Self(), slices.Equal) {
		a.Reasons = append(a.Reasons, "users see only the profiles of other users, without email addresses")
	}
}

// translator converts the API rules of one collection.
type translator struct {
	*reader
	collection *collection
	name       string   // name of the current rule
	lists      []string // see [importer.Access.Lists]
	reasons    []string
	err        error // first database error
}

// rule converts the named API rule to a condition that is at least as restrictive.
func (t *translator) rule(name string) importer.Condition {
	text, unlocked := t.collection.rules[name]
	if !unlocked {
		return nil
	}
	if text == "" {
		return importer.Anyone()
	}
	t.name = name
	groups, err := fexpr.Parse(text)
	condition, complete := t.translate(groups)
	if err != nil || !complete {
		t.reasons = append(t.reasons, fmt.Sprintf("cannot fully translate %s %q", name, text))
	}
	return condition
}

// translate converts a list of expressions, in which && binds more tightly than ||. A comparison
// that has no equivalent never matches, and makes the result incomplete.
func (t *translator) translate(groups []fexpr.ExprGroup) (result importer.Condition, complete bool) {
	complete = true
	var alternative importer.Condition
	for i, g := range groups {
		var operand importer.Condition
		ok := false
		switch item := g.Item.(type) {
		case fexpr.Expr:
			operand = t.compare(item)
			ok = operand != nil
		case []fexpr.ExprGroup:
			operand, ok = t.translate(item)
		}
		complete = complete && ok
		if i == 0 || g.Join == fexpr.JoinOr {
			result, alternative = result.Or(alternative), importer.Anyone()
		}
		alternative = alternative.And(operand)
	}
	return result.Or(alternative), complete
}

var (
	// plainWord matches strings that a rule cannot mistake for a number, a UUID or a pattern.
	plainWord   = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_ -]{0,30}$`)
	plainNumber = regexp.MustCompile(`^-?\d{1,15}(\.\d{1,6})?$`)
)

func isCaller(token fexpr.Token) bool {
	// Before PocketBase 0.8, the caller was named @request.user.
	return token.Type == fexpr.TokenIdentifier && (token.Literal == callerID || token.Literal == "@request.user.id")
}

// compare converts one comparison. It returns nil if the comparison has no equivalent.
func (t *translator) compare(e fexpr.Expr) importer.Condition {
	left, right := e.Left, e.Right
	operator := string(e.Op)
	if isCaller(left) {
		isEmpty := right.Type == fexpr.TokenText && right.Literal == ""
		isNull := right.Type == fexpr.TokenIdentifier && right.Literal == "null"
		if operator == "!=" && (isEmpty || isNull) {
			return importer.SignedIn()
		}
		left, right = right, left
	}
	if left.Type != fexpr.TokenIdentifier {
		return nil
	}
	path := left.Literal
	if t.name == "createRule" && isCaller(right) { // The new record has the submitted values.
		path = strings.TrimPrefix(strings.TrimPrefix(path, "@request.body."), "@request.data.")
	}
	column, joined := strings.CutSuffix(path, ".id")
	f, property := t.collection.fields[column], t.collection.properties.Name(column)
	operator, matchesAny := strings.CutPrefix(operator, "?")
	switch {
	case property == "" || f.Name == "":
	case isCaller(right):
		to := t.collectionByID(f.CollectionID)
		switch {
		case operator != "=":
		case t.collection.isUsers && path == "id":
			return importer.Self()
		case f.Type == "relation" && to != nil && to.isUsers && (f.isSingle() || (joined && matchesAny)):
			// Before PocketBase 0.23, a list without a limit had no maxSelect.
			if !f.isSingle() || (f.MaxSelect == nil && matchesAny) {
				t.lists = append(t.lists, property)
			}
			return importer.Compare(property, "=", "${user}")
		}
	case joined:
	case f.Type == "bool" && right.Type == fexpr.TokenIdentifier && (right.Literal == "true" || right.Literal == "false"):
		if operator == "=" || operator == "!=" {
			return importer.Compare(property, "=", fmt.Sprint((right.Literal == "true") == (operator == "=")))
		}
	case f.Type == "number" && right.Type == fexpr.TokenNumber && plainNumber.MatchString(right.Literal):
		if slices.Contains([]string{"=", "<", "<=", ">", ">="}, operator) {
			return importer.Compare(property, operator, right.Literal)
		}
	case (f.Type == "text" || f.Type == "select") && f.isSingle() && operator == "=" && right.Type == fexpr.TokenText:
		if plainWord.MatchString(right.Literal) && !t.hasOtherSpelling(column, right.Literal) {
			return importer.Compare(property, "=", "'"+right.Literal+"'")
		}
	}
	return nil
}

// hasOtherSpelling reports whether a column has a value that Trellis considers equal to word, but
// PocketBase does not. Row-level rules ignore case.
func (t *translator) hasOtherSpelling(column, word string) (found bool) {
	err := t.forEachRow("SELECT DISTINCT "+quoteIdentifier(column)+" AS value FROM "+quoteIdentifier(t.collection.name), func(row map[string]any) error {
		value, _ := row["value"].(string)
		found = found || (value != word && importer.Fold(value) == importer.Fold(word))
		return nil
	})
	if t.err == nil {
		t.err = err
	}
	return found
}
