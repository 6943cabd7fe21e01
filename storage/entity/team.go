package entity

import (
	"crypto/sha256"

	"github.com/trellisdb/trellis/storage/record"
)

// Team roles that every application with teams has.
const (
	TeamAdmin  = "admin"  // may manage the team, its members and its invitations
	TeamMember = "member" // the role of a membership that has no other role
)

// Limits on teams. They are not configurable, because all replicas must apply commands identically.
const (
	MaxTeamRoles       = 16
	MaxTeamRole        = 32  // maximum length of a role name, in bytes
	MaxOpenInvitations = 200 // per team

	InvitationLifetime = 7 * 24 * 3600 * 1000 // in milliseconds

	MaxSenderInvitations  = 100  // per sender and day
	MaxAddressInvitations = 3    // per sender, address and day
	MaxAppInvitations     = 1000 // per application and hour
)

// ValidTeamRole reports whether name consists of 1 to [MaxTeamRole] lowercase ASCII letters,
// digits, hyphens and underscores.
func ValidTeamRole(name string) bool {
	for _, c := range []byte(name) {
		if !isLowerOrDigit(c) && c != '-' && c != '_' {
			return false
		}
	}
	return name != "" && len(name) <= MaxTeamRole
}

// TeamSettings configures the self-service teams of an application.
type TeamSettings struct {
	Roles         []string // includes TeamAdmin and TeamMember; empty if teams are disabled
	InvitationURL string   // page that invitation emails link to; may be empty
}

// Enabled reports whether the application offers teams.
func (t *TeamSettings) Enabled() bool { return len(t.Roles) > 0 }

// Fields encodes or decodes the list of roles and the invitation URL.
func (t *TeamSettings) Fields(c *record.Codec) {
	c.TextList(&t.Roles)
	c.Text(&t.InvitationURL)
}

// TeamRole is the role of a user in a team. It is stored only if the role is not [TeamMember].
type TeamRole struct {
	Team ID
	Role string
}

// Fields encodes or decodes the role: a version byte, the team's UUID and the role name.
func (r *TeamRole) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(r.Team[:])
	c.Text(&r.Role)
}

// Invitation invites the owner of an email address to join a team.
type Invitation struct {
	ID      ID
	Team    ID
	Sender  ID // user who sent the invitation; zero if an administrator sent it
	Email   string
	Role    string
	Created int64    // in Unix milliseconds
	Token   [32]byte // SHA-256 hash of the token in the invitation email
}

// Expires returns the time at which the invitation expires, in Unix milliseconds.
func (i *Invitation) Expires() int64 { return i.Created + InvitationLifetime }

// Fields encodes or decodes the invitation: a version byte; ID, Team, Sender and Token as raw
// bytes; Email; Role; and Created (varint).
func (i *Invitation) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(i.ID[:], i.Team[:], i.Sender[:], i.Token[:])
	c.Text(&i.Email, &i.Role)
	c.Varint(&i.Created)
}

// AddressHash identifies an email address in storage keys.
type AddressHash [16]byte

// HashAddress returns the hash of an email address, which must be trimmed and case-folded.
func HashAddress(folded string) AddressHash {
	sum := sha256.Sum256([]byte(folded))
	return AddressHash(sum[:16])
}

// SentInvitations records the addresses that one user invited during one day.
type SentInvitations struct {
	Day       int64 // days since the Unix epoch
	Addresses []AddressHash
}

// Fields encodes or decodes the record: a version byte, Day (varint) and the list of addresses.
func (s *SentInvitations) Fields(c *record.Codec) {
	c.Version(1)
	c.Varint(&s.Day)
	for i := range record.List(c, &s.Addresses, len(AddressHash{})) {
		c.Fixed(s.Addresses[i][:])
	}
}
