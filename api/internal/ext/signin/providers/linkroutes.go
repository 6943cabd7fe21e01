package providers

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/anonymous"
	"github.com/trellisdb/trellis/api/internal/ext/signin/passkeys"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// The purpose and the lifetime of the challenge in a link_code.
const (
	linkCodePurpose  = "link"
	linkCodeLifetime = 5 * time.Minute
)

// linkCode is the payload of a link_code.
type linkCode struct {
	Link      entity.IdentityLink `json:"l"`
	Challenge string              `json:"c"` // PKCE challenge
}

// linkObject is the JSON representation of a link.
type linkObject struct {
	ID       string `json:"id"`
	Provider string `json:"provider"`
	Issuer   string `json:"issuer,omitempty"`
	Subject  string `json:"subject"`
	Email    string `json:"email,omitempty"`
	Created  int64  `json:"created,omitempty" doc:"Unix milliseconds"`
}

// identityOf reverses [identityKey].
func identityOf(link *entity.IdentityLink) *ExternalIdentity {
	p := &ExternalIdentity{Link: *link}
	p.Service, p.ID, _ = strings.Cut(link.Identity, "\x00")
	if issuer, id, ok := strings.Cut(p.ID, "\x00"); ok {
		p.Issuer, p.ID = issuer, id
	}
	return p
}

func newLinkObject(link *entity.IdentityLink) linkObject {
	p := identityOf(link)
	return linkObject{link.Key(), cmp.Or(link.Provider, p.Service), p.Issuer, p.ID, link.Email, link.Created}
}

// serveListLinks lists the identity providers with which a user can sign in.
func serveListLinks(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(true)
	if err != nil {
		return nil, err
	}
	links, _, err := c.Accounts.LinksOf(c.Req.Context(), a)
	objects := make([]linkObject, len(links))
	for i := range links {
		objects[i] = newLinkObject(&links[i])
	}
	return wire.Management("get providers").Field("data", objects), err
}

// redirectWithLinkCode ends the browser's part of linking a provider. It links nothing, because the
// browser may be following an attacker's URL. The client must redeem the code with the user's token
// and the PKCE verifier.
func redirectWithLinkCode(c *accounts.Call, w *accounts.Authorization, p *ExternalIdentity) (*wire.Response, error) {
	code, err := c.Accounts.SealChallenge(c.AppNumber(), linkCodePurpose, linkCodeLifetime, linkCode{p.Link, w.CodeChallenge})
	if err != nil {
		return nil, err
	}
	return wire.Found(w.Target.LinkCode(code, w.State)), nil
}

// identityToLink verifies the provider token or the link_code of a request. It also returns the
// change that uses up a link_code.
func (h *handlers) identityToLink(c *accounts.Call) (*ExternalIdentity, []command.RecordChange, error) {
	args := wire.Args{Req: c.Req}
	name := strings.ToLower(args.Get("provider"))
	token := args.Get("token")
	text := args.Get("link_code")
	verifier := args.Get("code_verifier")
	byCode := text != "" && verifier != "" && name == "" && token == ""
	if args.Err != nil {
		return nil, nil, args.Err
	}
	byToken := name != "" && token != "" && text == ""
	if !byCode && !byToken {
		return nil, nil, accounts.BadRequest("request must contain either provider and token, or link_code and code_verifier")
	}
	var code linkCode
	if byCode {
		use, ok, err := c.Accounts.OpenChallenge(c.Req.Context(), c.AppNumber(), linkCodePurpose, text, &code)
		if err != nil {
			return nil, nil, err
		}
		if !ok || !auth.SecretsEqual(code.Challenge, auth.CodeChallenge(verifier)) {
			return nil, nil, wire.OAuth(fault.New(fault.InvalidGrant, "invalid or expired link_code"))
		}
		s, err := h.linkableService(c, code.Link.Provider)
		if err != nil {
			return nil, nil, err
		}
		p := identityOf(&code.Link)
		p.Username = s.Prefix + p.ID
		return p, []command.RecordChange{use}, nil
	}
	s, err := h.linkableService(c, name)
	if err != nil {
		return nil, nil, err
	}
	p, err := h.checkToken(c, name, s, token)
	return p, nil, err
}

// linkableService returns the provider with the given name if it checks the audience of its tokens.
// Otherwise a token that was issued to any other application could be linked.
func (h *handlers) linkableService(c *accounts.Call, name string) (*Service, error) {
	s, err := h.findService(c, name)
	if err != nil {
		return s, err
	}
	isConfigured := s != nil && s.Check != nil
	if !isConfigured || (s.Issuer == "" && s.Name != facebookName) {
		return s, accounts.BadRequest("provider %.40q is not configured or cannot be linked", name)
	}
	return s, nil
}

// serveLink adds an identity provider to the caller's account. An anonymous user becomes a full
// user.
func (h *handlers) serveLink(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(false)
	if err != nil {
		return nil, err
	}
	p, use, err := h.identityToLink(c)
	if err != nil {
		return nil, err
	}
	if !a.Anonymous {
		if err := c.RequireRecentAuth(a); err != nil {
			return nil, err
		}
	}
	if u, err := linkedUser(c, p); err != nil {
		return nil, err
	} else if u != nil && u.ID != a.ID {
		return nil, accounts.IdentityInUse()
	}
	changes, err := c.LinkChanges(a, &p.Link)
	if err != nil {
		return nil, err
	}
	changes = append(changes, use...)
	if a.Anonymous {
		err = anonymous.UpgradeWithProvider(c, a, &p.Link, changes)
	} else {
		err = c.ChangeCredential(a, account.Add, account.Link, accounts.LinkNotice(&p.Link), records.Change(changes...))
	}
	if err != nil {
		return nil, err
	}
	return wire.Management("link provider").Field("data", newLinkObject(&p.Link)), nil
}

// serveUnlink removes an identity provider from an account, unless it is the last way to sign in.
func serveUnlink(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(true)
	if err != nil {
		return nil, err
	}
	id, err := c.Req.Param("id")
	if err != nil {
		return nil, err
	}
	if id == "" {
		return nil, accounts.BadRequest("id is required")
	}
	if c.IsOwner(a) {
		if err := c.RequireRecentAuth(a); err != nil {
			return nil, err
		}
	}
	if err := records.Retry(func() error { return unlink(c, a, id) }); err != nil {
		return nil, err
	}
	return wire.Management("unlink provider"), nil
}

func unlink(c *accounts.Call, a *directory.Account, key string) error {
	ctx := c.Req.Context()
	// Every removal rewrites this record, so two concurrent requests cannot remove the last two
	// links. It must be read before the links.
	manual, err := accounts.ManualLinks.Get(c.SignInRecords(), a.App, a.ID.String())
	if err != nil {
		return err
	}
	index, err := passkeys.ReadIndex(c, a.ID.String())
	if err != nil {
		return err
	}
	passwordOrCode, passkeys, err := passkeys.OtherMethods(c, a)
	if err != nil {
		return err
	}
	links, first, err := c.Accounts.LinksOf(ctx, a)
	i := slices.IndexFunc(links, func(l entity.IdentityLink) bool { return l.Key() == key })
	switch {
	case err != nil:
		return err
	case i < 0:
		return fault.New(fault.ServiceResourceNotFound, "account has no linked provider with this id")
	case len(links) == 1 && !passwordOrCode && (!passkeys || len(index.Value.Active) == 0):
		return fault.New(fault.LastSignInMethod, "cannot unlink the only sign-in method of the account; set a password, add a passkey or link another provider first")
	}
	r, err := accounts.LinkRecords.Get(c.SignInRecords(), a.App, links[i].Key())
	if err != nil {
		return err
	}
	mark, err := accounts.PutOwned(manual, a, struct{}{})
	if err != nil {
		return err
	}
	changes := []command.RecordChange{mark, index.Unchanged()}
	if r.Owner == a.ID {
		changes = append(changes, r.Remove())
	}
	ops := []command.Op{records.Change(changes...)}
	if links[i].Identity == first {
		ops = append(ops, unlinkFirstIdentity(a))
	}
	return c.ChangeCredential(a, account.Remove, account.Link, pages.ProviderUnlinked.String(), ops...)
}
