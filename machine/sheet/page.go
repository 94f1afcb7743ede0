package sheet

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer"
	"coffer/internal/config"
	"coffer/seal"
	"coffer/vault/client"
)

// Page describes the contents of one page of the recovery sheet. It contains no secrets.
type Page struct {
	ID      string          `json:"id"` // of the key or the card; "" in the zero page
	Targets []PrintedTarget `json:"targets,omitempty"`
	Servers []Server        `json:"servers,omitempty"` // empty if the owner relies on the card on a disk

	// OfflineSince is when all addresses in Servers became unreachable, or zero if one is reachable.
	OfflineSince time.Time `json:"silent,omitzero"`
}

// PrintedTarget is a target listed on a page.
type PrintedTarget struct {
	ID     string `json:"id"`               // a hash of the address, which may contain rclone's options
	Remote bool   `json:"online,omitempty"` // a bucket, a server or a cloud drive
}

// Server is a vault server listed on a page.
type Server struct {
	ID      string `json:"id,omitempty"`    // "" if only the address is known
	Owner   string `json:"owner,omitempty"` // "" if only the address is known
	Address string `json:"address"`
}

// same reports whether s and other are the same server, even if its address has changed.
func (s Server) same(other Server) bool {
	return s.Address == other.Address || (s.Owner != "" && s.Owner == other.Owner)
}

// Label returns the server's display name, such as "Anna's server".
func (s Server) Label() string {
	if s.Owner == "" {
		return "Server"
	}
	return s.Owner + "'s server"
}

func (p Page) hasAddress(address string) bool {
	return slices.ContainsFunc(p.Servers, func(s Server) bool { return s.Address == address })
}

// lacks reports whether the server s is missing from the page, meaning that neither its ID nor its address appears. If
// s has no ID, the answer is uncertain and lacks returns false.
func (p Page) lacks(s Server) bool {
	hasID := slices.ContainsFunc(p.Servers, func(other Server) bool { return other.ID == s.ID })
	return s.ID != "" && !hasID && !p.hasAddress(s.Address)
}

// KeyPage returns the description of a page that shows key and lists targets.
func KeyPage(key seal.Key, targets []config.Target) Page {
	// The ID of a repository is public, and depends on the key.
	id := key.Repository(seal.ID{}).RepositoryID()
	return Page{ID: id.String(), Targets: printedTargets(targets)}
}

// CardPage returns the contents of the printed page for password recovery. The page shows the card (a secret code and
// server addresses) and the backup targets. Each server's ID and owner are looked up in the given list.
func CardPage(card client.Card, known []client.CardServer, targets []config.Target) Page {
	p := Page{ID: digest(string(card.Code)), Targets: printedTargets(targets)}
	for address := range strings.SplitSeq(card.Address, ",") {
		s := Server{Address: address}

		// With a single server, the card may also list its address on the home network.
		i := slices.IndexFunc(known, func(k client.CardServer) bool { return k.Address == address })
		if len(known) == 1 && known[0].LastAddress == address {
			i = 0
		}
		if i >= 0 {
			s.ID = hex.EncodeToString(known[i].ID[:])
			s.Owner = known[i].Owner
		}
		if address != "" {
			p.Servers = append(p.Servers, s)
		}
	}
	return p
}

func printedTargets(targets []config.Target) (all []PrintedTarget) {
	for _, t := range targets {
		all = append(all, PrintedTarget{ID: digest(t.Disk, t.Path, t.URL), Remote: t.URL != ""})
	}
	return all
}

// digest returns a short hash of parts, in hex.
func digest(parts ...string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", parts))
	return hex.EncodeToString(sum[:16])
}

// Number returns the six-digit checksum printed at the bottom of the page. The checksum covers the page's contents
// but not its date. By entering it, the owner proves that they have an up-to-date page, rather than an older page
// with the same key.
func (p Page) Number() string {
	var facts []string
	for _, target := range p.Targets {
		facts = append(facts, target.ID)
	}
	for _, s := range p.Servers {
		facts = append(facts, s.Address)
	}
	slices.Sort(facts)

	sum := sha256.Sum256(fmt.Appendf(nil, "%s %q", p.ID, facts))
	return fmt.Sprintf("%06d", binary.BigEndian.Uint64(sum[:])%1_000_000)
}

// Text returns the printable text of p for a machine with the given configuration.
func (p Page) Text(settings *config.Settings) Text {
	s := Text{Host: settings.Host, Date: time.Now(), Number: p.Number(), Download: coffer.Address}
	for _, t := range settings.Targets {
		s.Targets = append(s.Targets, TargetText{Text: Describe(t), OnDisk: t.Disk != "", Remote: t.URL != ""})
	}
	s.Servers = slices.Clone(p.Servers)
	return s
}

// remoteName matches the name of a remote before rclone's options.
var remoteName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^([\pL\pN_.+@][\pL\pN_.+@ -]*),`) })

// Describe says where a target is, such as `The disk "Backup", folder coffer`. The result contains no password.
func Describe(t config.Target) string {
	at, err := t.Location()
	switch {
	case err != nil:
		return "A place whose address is only in your settings"
	case at.HasOptions():
		// Even the name of the target may be a part of an option, because it comes from the address.
		if name := remoteName().FindStringSubmatch(at.Path); name != nil {
			return `The cloud drive that rclone calls "` + name[1] + `"`
		}
		return "A cloud drive that rclone reaches with your own options"
	case t.URL != "":
		return t.URL
	case t.Disk == "":
		return "The folder " + t.Path
	case t.Path == ".":
		return `The disk "` + t.Name + `"`
	}
	return `The disk "` + t.Name + `", folder ` + filepath.ToSlash(t.Path)
}
