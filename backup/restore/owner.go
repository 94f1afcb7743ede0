package restore

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// owners maps the snapshot's user and group IDs to local ones by name, since IDs differ between machines. It also
// tracks which owners could not be preserved.
type owners struct{ users, groups idMap }

// idMap is the mapping for either users or groups.
type idMap struct {
	kind  string
	self  uint32            // of this process
	names map[uint32]string // in the snapshot
	name  func(uint32) string
	id    func(string) (uint32, bool)

	known     map[uint32]uint32 // maps snapshot IDs to local IDs
	ownsFiles map[uint32]bool   // snapshot IDs that own a file of the restore
	inACL     map[uint32]bool   // snapshot IDs whose ACL entries are reported as lost

	mu     sync.Mutex
	actual map[uint32]uint32 // maps a local ID that could not be set to the actual owner
}

func newOwners(users, groups map[uint32]string) *owners {
	uid, gid := osfs.EffectiveIDs()
	o := &owners{
		users:  idMap{kind: "user", self: uid, names: users, name: osfs.UserName, id: osfs.UserID},
		groups: idMap{kind: "group", self: gid, names: groups, name: osfs.GroupName, id: osfs.GroupID},
	}
	for _, m := range []*idMap{&o.users, &o.groups} {
		m.known = make(map[uint32]uint32)
		m.ownsFiles = make(map[uint32]bool)
		m.inACL = make(map[uint32]bool)
		m.actual = make(map[uint32]uint32)
	}
	return o
}

// apply translates the user and group IDs of e, including those in ACLs, to this machine's IDs. If an account's ACL
// entries have to be dropped, it warns once. It also strips coffer's internal extended attributes from e.
func (o *owners) apply(e *tree.Entry, log *report.Log, path string) {
	o.users.ownsFiles[e.UID] = true
	o.groups.ownsFiles[e.GID] = true
	e.UID = o.users.find(e.UID)
	e.GID = o.groups.find(e.GID)

	forACL := func(m *idMap) func(uint32) uint32 {
		return func(id uint32) uint32 {
			local := m.find(id)
			if local != id && local == osfs.UnknownID && !m.inACL[id] {
				m.inACL[id] = true
				const text = "there is no %s %q on this computer, so its ACL entries were not restored"
				log.Warn(path, fmt.Errorf(text, m.kind, m.names[id]))
			}
			return local
		}
	}

	// Copies of an entry share the slice, and their IDs must not be translated twice.
	e.Xattrs = slices.Clone(e.FileXattrs())
	for i := range e.Xattrs {
		x := &e.Xattrs[i]
		x.Value = osfs.MapACL(x.Name, x.Value, forACL(&o.users), forACL(&o.groups))
	}
}

// find translates a user or group ID from the snapshot to the ID of the local account with the same name. If there is
// no such account, it returns the original ID, or [osfs.UnknownID] if a different local account uses that ID.
func (m *idMap) find(id uint32) uint32 {
	if local, ok := m.known[id]; ok {
		return local
	}

	// The ID needs translating only if it has a different name on this machine.
	local := id
	if name := m.names[id]; name != "" && name != m.name(id) {
		named, exists := m.id(name)
		switch {
		case exists:
			local = named
		case m.name(id) != "":
			local = osfs.UnknownID
		}
	}
	m.known[id] = local
	return local
}

// isFormerID reports whether the account whose local ID is now had the ID old in the snapshot, and no local account
// has that ID. Such an ID remains on a disk from the old machine, and in the volumes of containers.
func (m *idMap) isFormerID(old, now uint32) bool {
	local, ok := m.known[old]
	return ok && local == now && m.name(old) == ""
}

// reportNotApplied warns that some attributes of e could not be set. Ownership failures are collected and reported
// once per owner, or a non-root user would get a warning for every file of their former account.
func (r *restorer) reportNotApplied(path string, e *tree.Entry, err error) {
	causes := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		causes = joined.Unwrap()
	}

	var others []error
	for _, cause := range causes {
		if now, ok := errors.AsType[*osfs.OwnerError](cause); ok {
			r.owners.users.noteRefused(e.UID, now.UID)
			r.owners.groups.noteRefused(e.GID, now.GID)
		} else {
			others = append(others, cause)
		}
	}
	if len(others) > 0 {
		r.log.Warn(path, errors.Join(others...))
	}
}

// noteRefused records a failed chown for the restore's report. The arguments are the intended and the actual user or
// group ID. It is safe for concurrent use.
func (m *idMap) noteRefused(wanted, got uint32) {
	if wanted == got {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.actual[wanted] = got
}

// changes returns the users and groups whose files were restored with a different owner. Since many systems give each
// user a group of the same name, it omits group changes that just mirror a user's.
func (o *owners) changes() []report.NewOwner {
	if !osfs.HasOwners {
		return nil
	}

	users := o.users.changes()
	groups := slices.DeleteFunc(o.groups.changes(), func(group report.NewOwner) bool {
		return slices.ContainsFunc(users, func(user report.NewOwner) bool { return mirrorsUser(group, user) })
	})
	return append(users, groups...)
}

// mirrorsUser reports whether a notice about a changed group is redundant, given the notice about a changed user. This is
// the case for a user's personal group, which has the user's name. If the user has no local account, the two IDs must
// match as well.
func mirrorsUser(group, user report.NewOwner) bool {
	return group.Was == user.Was && (!user.NoAccount || group.Now == user.Now)
}

// changes returns the owners recorded in the snapshot that the restore did not preserve, each with the owner that the
// restored files have instead.
func (m *idMap) changes() []report.NewOwner {
	m.mu.Lock()
	defer m.mu.Unlock()

	var all []report.NewOwner
	for _, id := range slices.Sorted(maps.Keys(m.ownsFiles)) {
		// Find the owner that the files really have. If none was set, they belong to this process.
		now, refused := m.actual[m.known[id]]
		if !refused {
			now = m.known[id]
		}
		if now == osfs.UnknownID {
			now = m.self
		}

		// Named owners are compared by name, regardless of ID.
		was := m.names[id]
		same := id == now
		if was != "" {
			named, exists := m.id(was)
			same = was == m.name(now) || (exists && named == now)
		}
		if same || id == osfs.UnknownID {
			continue
		}

		// The ID of a missing account is kept only if it is unused here; see find.
		keptNumber := m.known[id] == id && now == id
		all = append(all, report.NewOwner{
			Group:     m.kind == "group",
			Was:       cmp.Or(was, strconv.FormatUint(uint64(id), 10)),
			Now:       cmp.Or(m.name(now), strconv.FormatUint(uint64(now), 10)),
			You:       m.kind == "user" && now == m.self,
			NoAccount: keptNumber,
		})
	}
	return all
}
