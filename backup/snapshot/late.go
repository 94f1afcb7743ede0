package snapshot

import "context"

// ListsLate reports whether a listing may lack a snapshot that has been saved, so that data must not be deleted without a
// waiting period. That is so on a cloud drive, and on a share once m has read a snapshot of another machine there. A share
// caches listings, which hides only the writes of others.
func (m *Manager) ListsLate() bool {
	return m.Store.Backend().EventuallyConsistent() || m.sharedShare.Load()
}

// DetectLateListings brings [Manager.ListsLate] up to date. It makes requests only on a share.
func (m *Manager) DetectLateListings(ctx context.Context) error {
	if m.ListsLate() || !m.IsOnShare() {
		return nil
	}
	_, _, err := m.listAll(ctx)
	return err
}

// IsOnShare reports whether the repository is on a mount that may cache listings.
func (m *Manager) IsOnShare() bool { return m.OnShare != nil && m.OnShare() }

// noteOtherMachines records whether the given snapshots show that several machines use a share.
func (m *Manager) noteOtherMachines(all []*Snapshot) {
	if !m.ListsLate() && m.IsOnShare() && len(m.Own(all)) < len(all) {
		m.sharedShare.Store(true)
	}
}
