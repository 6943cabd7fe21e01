package management

import (
	"context"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestAccount describes an organization, owner and application that are created at startup for
// testing clients. All fields are required.
type TestAccount struct {
	Enabled      bool   `key:"setup-test-account,noflag" help:"creates a test organization, administrator and application at startup"`
	Organization string `key:"test-account-organization,noflag" default:"test-organization" requires:"setup-test-account" help:"the name of the test organization"`
	Application  string `key:"test-account-app,noflag" default:"test-app" requires:"setup-test-account" help:"the name of the test application"`
	Username     string `key:"test-account-username,noflag" default:"test" requires:"setup-test-account" help:"the username of the test administrator"`
	Name         string `key:"test-account-name,noflag" default:"Test User" requires:"setup-test-account" help:"the full name of the test administrator"`
	Email        string `key:"test-account-email,noflag" default:"test@usergrid.com" requires:"setup-test-account" help:"the email address of the test administrator"`
	Password     string `key:"test-account-password,noflag" requires:"setup-test-account" help:"the password of the test administrator; setup-test-account requires it"`
}

// Check returns an error if the test account is invalid.
func (t *TestAccount) Check() error {
	if t.Name == "" {
		return illegalArgument("test account must have a name")
	}
	if t.Password == "" {
		return illegalArgument("test account must have a password")
	}
	if err := checkOrganizationName(t.Organization); err != nil {
		return err
	}
	if _, err := applicationName(&directory.Organization{Name: t.Organization}, t.Application); err != nil {
		return err
	}
	if err := accounts.CheckAdminUsername(t.Username); err != nil {
		return err
	}
	return accounts.CheckEmail(t.Email)
}

// SetUpTestAccount creates the test account. If the organization already exists, only a missing
// application is created. No emails are sent, and the account needs no confirmation or approval.
// Every node may call SetUpTestAccount. It waits for a quorum until ctx is canceled.
//
// SetUpTestAccount returns the errors of [TestAccount.Check], or a Duplicate error if another
// account has the owner's username or email address.
func (h *Handlers) SetUpTestAccount(ctx context.Context, t TestAccount) error {
	if err := t.Check(); err != nil {
		return fmt.Errorf("invalid test account: %w", err)
	}
	for {
		err := h.trySetUpTestAccount(ctx, &t)
		if err == nil {
			return nil
		}
		if !isTemporarilyUnavailable(err) {
			return fmt.Errorf("create test account: %w", err)
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("create test account: %w", err)
		}
	}
}

// isTemporarilyUnavailable reports whether err means that the cluster cannot serve a request now,
// but may be able to later.
func isTemporarilyUnavailable(err error) bool {
	switch fault.CodeOf(err) {
	case fault.NoQuorum, fault.Timeout, fault.NoReplica, fault.Overloaded, fault.DiskFull:
		return true
	}
	return false
}

// trySetUpTestAccount makes a single attempt to create the test account.
func (h *Handlers) trySetUpTestAccount(ctx context.Context, t *TestAccount) error {
	org, err := h.Directory.AnyOrganization(ctx, t.Organization)
	if fault.Is(err, fault.Management) { // The organization does not exist.
		org, err = h.ensureTestOrganization(ctx, t)
	}
	if err != nil {
		return err
	}
	if org.Deleted {
		h.Log.Warn("skipping the test account because its organization is deleted", "organization", org.Name)
		return nil
	}
	name, err := applicationName(org, t.Application)
	if err != nil {
		return err
	}
	if _, err := h.Directory.Application(ctx, org.ID.String(), name); !fault.Is(err, fault.OrganizationApplicationNotFound) {
		return err
	}
	app, err := h.newApplication(name, false)
	if err != nil {
		return err
	}
	var op command.Op = command.CreateApplication{Organization: org.ID, Application: app}
	if then := h.choiceOps(&app); then != nil {
		op = command.Together{First: op, Then: then}
	}
	err = h.proposeAtStart(ctx, op)
	if fault.Is(err, fault.ApplicationExists) {
		err = nil // Another node created the application concurrently.
	}
	return err
}

// ensureTestOrganization creates and returns the test organization. If another node has created it
// concurrently, ensureTestOrganization returns that organization.
func (h *Handlers) ensureTestOrganization(ctx context.Context, t *TestAccount) (*directory.Organization, error) {
	err := h.createTestOrganization(ctx, t)
	if fault.Is(err, fault.Duplicate) {
		// If the organization is still missing, the duplicate is the owner's username or email address.
		if _, lookupErr := h.Directory.Organization(ctx, t.Organization); lookupErr != nil {
			return nil, err
		}
	} else if err != nil {
		return nil, err
	}
	return h.Directory.Organization(ctx, t.Organization)
}

// createTestOrganization creates the test organization with its owner and sandbox.
func (h *Handlers) createTestOrganization(ctx context.Context, t *TestAccount) error {
	sandbox, err := h.newApplication(h.cfg.SandboxName, true)
	if err != nil {
		return err
	}
	record := directory.Fields{}
	record.Set("name", t.Organization)
	record.Set("activated", true)
	org := record.Entity()
	secret, err := h.Directory.NewClientSecret(auth.OwnerOrganization, org.ID)
	if err != nil {
		return err
	}
	org.Credentials = []command.Credential{secret}
	admin := &directory.Account{App: entity.Management, Username: t.Username, Name: t.Name, Email: t.Email, Activated: true}
	owner, err := h.Accounts.NewAdmin(ctx, admin, accounts.SignUpRules{}, t.Password, nil)
	if err != nil {
		return err
	}
	op := command.CreateOrganization{Organization: org, Name: t.Organization, Owner: owner, Application: &sandbox}
	// Purging an organization does not delete its owner's account, so the account may already
	// exist. Reuse it only if the password matches, which shows that it does not belong to a
	// different person.
	existing, err := h.Accounts.SignIn(ctx, entity.Management, t.Username, entity.CredentialPassword, t.Password)
	if err != nil && !fault.Is(err, fault.InvalidGrant) {
		return err
	}
	if err == nil {
		admin = existing
		op.Owner = nil
		op.OwnerID = existing.ID
	}
	created := organizationEvent(&directory.Organization{ID: org.ID, Name: t.Organization})
	return h.proposeAtStart(ctx, command.Together{
		First: op,
		Then:  append(h.choiceOps(&sandbox), created.createCommand(admin, []entity.ID{admin.ID}, time.Now().UnixMilli())),
	})
}

func (h *Handlers) proposeAtStart(ctx context.Context, op command.Op) error {
	_, err := cluster.Do(ctx, h.Cluster, command.Unrestricted(), entity.Management, op)
	return err
}
