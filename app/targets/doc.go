// Package targets manages the places that hold backups. It adds, moves, removes, locks and checks targets, and imports
// snapshots into them.
//
// Until a target is in the settings, a [Connector] reaches it. A setup and a recovery use one too, so the user chooses a
// place and logs in to it in the same way everywhere.
//
// # Adding a kind of target
//
//  1. Write the backend. If an existing program can serve the storage as SFTP over a pipe, you only need a function like
//     Rclone in upstream/internal/sftp/program.go. Otherwise, implement open.Backend in a new package in
//     upstream/internal, and make it pass backendtest.Run, as upstream/internal/sftp/sftp_test.go does.
//  2. Parse its address in internal/config/target.go, and add bad ones to TestInvalidSettings there. Addresses must not
//     contain passwords, and only buckets have stored credentials so far (machine/backend.go).
//  3. Construct the backend in upstream/open/open.go.
//  4. Offer it in targetKinds (choice.go), and update the help texts and errors that you find by searching for "sftp://".
//  5. Back up to it and restore from it with real commands, as TestRemoteTargets in test/e2e does.
package targets
