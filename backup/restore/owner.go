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

// owners finds users and groups of this machine by their names, because numbers differ between
// machines. It also learns which files get another owner.
type owners struct{ users, groups idMap }

// idMap is the part of [owners] for users, or that for groups.
type idMap struct {
	kind  string
	self  uint32            // of this process
	names map[uint32]string // in the snapshot
	name  func(uint32) string
	id    func(string) (uint32, bool)

	known  map[uint32]uint32 // the number on this machine, by the number in the snapshot
	owning map[uint32]bool   // numbers in the snapshot that own a file of the restore
	inACL  map[uint32]bool   // numbers in the snapshot whose ACL entries are reported as lost

	mu      sync.Mutex
	instead map[uint32]uint32 // the owner that files have got, by the number on this machine that was refused
}

func newOwners(users, groups map[uint32]string) *owners {
	uid, gid := osfs.Self()
	o := &owners{
		users:  idMap{kind: "user", self: uid, names: users, name: osfs.UserName, id: osfs.UserID},
		groups: idMap{kind: "group", self: gid, names: groups, name: osfs.GroupName, id: osfs.GroupID},
	}
	for _, m := range []*idMap{&o.users, &o.groups} {
		m.known = make(map[uint32]uint32)
		m.owning = make(map[uint32]bool)
		m.inACL = make(map[uint32]bool)
		m.instead = make(map[uint32]uint32)
	}
	return o
}

// apply replaces the owners in e and in its ACL by their numbers on this machine. It warns once about each user and
// group whose entries in ACLs are lost. It also drops the attributes that do not belong into a file system.
func (o *owners) apply(e *tree.Entry, log *report.Log, path string) {
	o.users.owning[e.UID] = true
	o.groups.owning[e.GID] = true
	e.UID = o.users.find(e.UID)
	e.GID = o.groups.find(e.GID)

	forACL := func(m *idMap) func(uint32) uint32 {
		return func(id uint32) uint32 {
			here := m.find(id)
			if here != id && here == osfs.UnknownID && !m.inACL[id] {
				m.inACL[id] = true
				const text = "there is no %s %q on this machine, so its rights in ACLs are not restored"
				log.Warn(path, fmt.Errorf(text, m.kind, m.names[id]))
			}
			return here
		}
	}
	e.Xattrs = e.FileXattrs()
	for i := range e.Xattrs {
		x := &e.Xattrs[i]
		x.Value = osfs.MapACL(x.Name, x.Value, forACL(&o.users), forACL(&o.groups))
	}
}

// find returns the number on this machine for a number in the snapshot. If its name is missing here, the number stays,
// unless it belongs to somebody else. Then find returns [osfs.UnknownID].
func (m *idMap) find(id uint32) uint32 {
	if here, ok := m.known[id]; ok {
		return here
	}

	// The number needs a translation only if it has another name on this machine.
	here := id
	if name := m.names[id]; name != "" && name != m.name(id) {
		named, exists := m.id(name)
		switch {
		case exists:
			here = named
		case m.name(id) != "":
			here = osfs.UnknownID
		}
	}
	m.known[id] = here
	return here
}

// reportNotApplied warns that a file lacks attributes of e. A refused owner is only noted, so that the report names it
// once. Otherwise, a user who is not root would get a warning for each file of her former account.
func (r *restorer) reportNotApplied(path string, e *tree.Entry, err error) {
	causes := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		causes = joined.Unwrap()
	}

	var others []error
	for _, cause := range causes {
		var now *osfs.OwnerError
		if errors.As(cause, &now) {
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

// noteRefused records that a file should have the owner wanted, and has the owner got. It is safe for concurrent use.
func (m *idMap) noteRefused(wanted, got uint32) {
	if wanted == got {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.instead[wanted] = got
}

// changes returns the users and groups whose files have another owner now. It leaves out a group that follows such a
// user, because many systems give each user a group.
func (o *owners) changes() []report.NewOwner {
	if !osfs.HasOwners {
		return nil
	}

	users := o.users.changes()
	groups := slices.DeleteFunc(o.groups.changes(), func(group report.NewOwner) bool {
		return slices.ContainsFunc(users, func(user report.NewOwner) bool { return follows(group, user) })
	})
	return append(users, groups...)
}

// follows reports whether the change of a group goes without saying after that of a user. If the user has to be
// created, the group must need the same ID.
func follows(group, user report.NewOwner) bool {
	return group.Was == user.Was && (!user.NoAccount || group.Now == user.Now)
}

// changes returns the owners in the snapshot whose files belong to somebody else now.
func (m *idMap) changes() []report.NewOwner {
	m.mu.Lock()
	defer m.mu.Unlock()

	var all []report.NewOwner
	for _, id := range slices.Sorted(maps.Keys(m.owning)) {
		// Find the owner that the files really have. If none was set, they belong to this process.
		now, refused := m.instead[m.known[id]]
		if !refused {
			now = m.known[id]
		}
		if now == osfs.UnknownID {
			now = m.self
		}

		// An owner with a name is the same if the name is, whatever the number.
		was := m.names[id]
		same := id == now
		if was != "" {
			named, exists := m.id(was)
			same = was == m.name(now) || (exists && named == now)
		}
		if same || id == osfs.UnknownID {
			continue
		}

		// The number of a missing name stays only if it is free; see find.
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
