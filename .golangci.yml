# The linters of "make check". The depguard rules enforce the layers that docs/design/architecture.md describes.
version: "2"

run:
  build-tags: [exhaustive, kernel, kubernetes, lint, netgo, osusergo, pebblegozstd]
  relative-path-mode: cfg
  allow-parallel-runners: true

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: none
  enable: [depguard, errcheck, forbidigo, govet, staticcheck, unused]

  exclusions:
    rules:
      - {path: ^test/need/, linters: [forbidigo]}
      # The engine, the library for apps and tests have no maintenance lock.
      - {path: '^(backup|appbackup|test)/|^machine/maintenance\.go$|_test\.go$', linters: [forbidigo], text: MaintenanceLock}
      - {path-except: ^app/web/, linters: [forbidigo], text: through an operation}
      - {path: _test\.go$, linters: [forbidigo], text: through an operation}
      - {path: '_test\.go$|^test/|test/[^/]*$', linters: [forbidigo], text: simulate the machine}
      # Test helpers and benchmarks may import anything.
      - {path: '^test/|test/[^/]*$', linters: [depguard]}
      # Tests check results, which a failed step spoils anyway.
      - {path: '_test\.go$|^test/|test/[^/]*$', linters: [errcheck]}
      # A deferred call only cleans up. Code that writes a file must also sync or close it, and check that error.
      - {source: '^\s*defer .*\b(Close|Remove|RemoveAll)\(', linters: [errcheck]}
      # Messages, tables whose Flush is checked, and hashes. A command's result goes through printText, printJSON or conclude.
      - {path: '^(app/cli|appbackup/checkdrive|cmd|internal/ask)/', source: 'fmt\.Fprint', linters: [errcheck]}
      - {source: 'fmt\.Fprint\w*\(hash,', linters: [errcheck]}
      # circl deprecates P-256 for not being quantum-resistant, which the threat model accepts. Stored passwords depend on it.
      - {path: ^vault/ppss/, linters: [staticcheck], text: 'SA1019: github.com/cloudflare/circl/(oprf|group\.P256) '}
      # Format methods cannot return an error.
      - {source: 'Format\(f fmt\.State', linters: [errcheck]}

  settings:
    errcheck:
      exclude-functions:
        # Closing these cannot lose data. Types that can write files are deliberately not in the list.
        - (*coffer/backup/osfs.Dir).Close
        - (*io.PipeReader).Close
        - (*io.PipeWriter).Close
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (*net.UDPConn).Close
        - (net.Listener).Close
        - (net.PacketConn).Close
        # Raw handles are directories and watches. osfs.File, which writes through one, returns the error.
        - golang.org/x/sys/unix.Close
        - golang.org/x/sys/windows.CloseHandle
        # These never fail, or Flush returns the error again.
        - (*bufio.Writer).Write
        - (*github.com/zeebo/blake3.Hasher).Write
        # These fail only if the client has left.
        - (net/http.ResponseWriter).Write
        - io.WriteString(net/http.ResponseWriter)

    staticcheck:
      # staticcheck's own defaults, plus package comments (ST1000)
      checks: [all, -QF*, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]

    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^testing\.\w+\.Skip(f|Now)?$
          msg: declare what the test needs with the package test/need, so that CI can turn the skip into a failure
        - pattern: ^testing\.Short$
          msg: use need.Short, so that CI runs the test again in full
        - pattern: ^(backup\.Import(Restic)?|(backup\.Repo|machine\.Repository|snapshot\.Manager|maintenance\.Maintainer)\.(Check|Drop|Forget|NewPublisher|Prune|Purge|PurgeFiles|Repair|Republish|Unforget))$
          msg: use a method of machine.MaintenanceLock, or this can lose backups beside another operation
        - pattern: ^(config\.(Add|Edit|Remove|SetAccessKey|SetS3Listen)|machine\.Machine\.Journal)$
          msg: the web UI changes things only through an operation in app, so that it cannot differ from the CLI
        - pattern: ^env\.Set$
          msg: only tests may simulate the machine

    depguard:
      rules:
        # Layers: each may import only what its rule allows.
        internal:
          files: ["${base-path}/internal/**"] # including the tests
          list-mode: lax
          deny: &layers [{pkg: coffer/, desc: imports between layers go downwards only}]
          allow: [coffer/internal, coffer/test/need, coffer/test/testmount, coffer/test/testtrace]
        seal:
          files: ["${base-path}/seal/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/internal, coffer/seal]
        upstream:
          files: ["${base-path}/upstream/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/internal, coffer/upstream]
        ppss:
          files: ["${base-path}/vault/ppss/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/internal, coffer/vault/ppss]
        raftstore:
          files: ["${base-path}/raftstore/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/internal, coffer/raftstore]
        hsm:
          files: ["${base-path}/hsm/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/hsm, coffer/internal, coffer/vault/ppss]
        vault:
          files: ["${base-path}/vault/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/internal, coffer/raftstore, coffer/vault]
        keyring:
          files: ["${base-path}/keyring/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/internal, coffer/keyring, coffer/seal, coffer/upstream, coffer/vault/client]
        backup:
          files: ["${base-path}/backup/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/backup, coffer/internal, coffer/seal, coffer/upstream]
        proxy:
          files: ["${base-path}/proxy/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/internal, coffer/proxy, coffer/seal, coffer/upstream]
        machine:
          files: ["${base-path}/machine/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/backup, coffer/internal, coffer/keyring, coffer/machine, coffer/seal, coffer/upstream, coffer/vault/client, coffer/vault/protocol]
        daemon:
          files: ["${base-path}/daemon/**", "!${base-path}/daemon/service/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/backup, coffer/daemon$, coffer/daemon/internal, coffer/internal, coffer/machine, coffer/upstream]
        service:
          files: ["${base-path}/daemon/service/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/backup, coffer/daemon$, coffer/daemon/service, coffer/internal, coffer/keyring, coffer/machine, coffer/proxy, coffer/seal, coffer/upstream]
        appbackup:
          files: ["${base-path}/appbackup/**", "!${base-path}/appbackup/example/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/appbackup, coffer/backup, coffer/internal, coffer/keyring, coffer/seal, coffer/upstream, coffer/vault/client, coffer/vault/protocol]
        appbackup-example:
          files: ["${base-path}/appbackup/example/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/appbackup, coffer/internal, coffer/vault]
        app:
          files: ["${base-path}/app/**", "!${base-path}/app/{cli,web}/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/app/, coffer/backup, coffer/daemon, coffer/internal, coffer/keyring, coffer/machine, coffer/seal, coffer/upstream, coffer/vault/client, coffer/vault/protocol]
        web:
          files: ["${base-path}/app/web/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/app$, coffer/app/, coffer/backup, coffer/daemon, coffer/internal, coffer/keyring, coffer/machine, coffer/seal, coffer/upstream]
        cmd-coffer-restore:
          files: ["${base-path}/cmd/coffer-restore/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/app/getkey, coffer/backup, coffer/internal, coffer/keyring, coffer/seal, coffer/upstream]
        cmd-coffer-vault:
          files: ["${base-path}/cmd/coffer-vault/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/hsm, coffer/internal, coffer/vault/cluster, coffer/vault/node, coffer/vault/protocol]
        cmd-coffer:
          files: ["${base-path}/cmd/coffer/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/app/cli]
        cli:
          files: ["${base-path}/app/cli/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/app$, coffer/app/, coffer/backup, coffer/daemon, coffer/internal, coffer/keyring, coffer/machine, coffer/seal, coffer/upstream, coffer/vault/client, coffer/vault/protocol]
        unlisted: # a new directory needs a rule of its own
          files:
            - "!$test"
            - "!${base-path}/{app,appbackup,backup,daemon,hsm,internal,keyring,machine,proxy,raftstore,seal,upstream,vault}/**"
            - "!${base-path}/cmd/{coffer,coffer-restore,coffer-vault}/**"
          list-mode: lax
          deny: *layers
          allow: [coffer/internal]

        # The features in app import each other in the order of app/doc.go, and never a front end.
        app-getkey: # coffer-restore links it
          files: ["${base-path}/app/getkey/**", "!$test"]
          list-mode: lax
          deny: *layers
          allow: [coffer/internal, coffer/keyring, coffer/seal, coffer/vault/client]
        app-op:
          files: ["${base-path}/app/op/**", "!$test"]
          deny: &features [{pkg: coffer/app, desc: a feature imports only those before it in app/doc.go}]
        app-sources:
          files: ["${base-path}/app/sources/**", "!$test"]
          list-mode: lax
          deny: *features
          allow: [coffer/app/op]
        app-gateway:
          files: ["${base-path}/app/gateway/**", "!$test"]
          list-mode: lax
          deny: *features
          allow: [coffer/app/op, coffer/app/sources]
        app-restore:
          files: ["${base-path}/app/restore/**", "!$test"]
          list-mode: lax
          deny: *features
          allow: [coffer/app/op, coffer/app/sources]
        app-dismiss:
          files: ["${base-path}/app/dismiss/**", "!$test"]
          list-mode: lax
          deny: *features
          allow: [coffer/app/gateway, coffer/app/op, coffer/app/sources]
        app-keys:
          files: ["${base-path}/app/keys/**", "!$test"]
          list-mode: lax
          deny: *features
          allow: [coffer/app/gateway, coffer/app/getkey, coffer/app/op]
        app-targets:
          files: ["${base-path}/app/targets/**", "!$test"]
          list-mode: lax
          deny: *features
          allow: [coffer/app/keys, coffer/app/op, coffer/app/sources]
        app-space:
          files: ["${base-path}/app/space/**", "!$test"]
          list-mode: lax
          deny: *features
          allow: [coffer/app/gateway, coffer/app/op, coffer/app/sources, coffer/app/targets]
        app-install:
          files: ["${base-path}/app/install/**", "!$test"]
          list-mode: lax
          deny: *features
          allow: [coffer/app/gateway, coffer/app/getkey, coffer/app/keys, coffer/app/op, coffer/app/restore, coffer/app/sources, coffer/app/targets]

        # Boundaries inside a layer
        vault-internal: # Raft orders commands but does not authorize them
          files: ["${base-path}/vault/internal/**", "!$test"]
          deny: [{pkg: coffer/raftstore}]
        vault-protocol: # the messages depend on neither side
          files: ["${base-path}/vault/protocol/**", "!$test"]
          deny: [{pkg: coffer/raftstore}, {pkg: coffer/vault}]
          list-mode: lax
          allow: [coffer/vault/ppss]
        no-commands: # they return typed errors, and the layers above add the advice; see machine.HintOf
          files: ["${base-path}/{backup,keyring,proxy,seal,upstream,vault}/**", "!$test"]
          # internal/advice stays allowed for the type of report.Gap's hint. Without an action, it cannot name a command.
          deny: [{pkg: coffer/internal/action, desc: "the engine, storage and protocols know nothing about commands"}]
        vault-client: # the client must not link the server
          files: ["${base-path}/vault/client/**", "!$test"]
          deny: [{pkg: coffer/raftstore}, {pkg: coffer/vault/node}, {pkg: coffer/vault/internal/ledger}]
        vault-ledger: # the guess limit must not depend on membership changes
          files: ["${base-path}/vault/internal/ledger/**", "!$test"]
          deny: [{pkg: coffer/vault/internal/friends}]
        proxy-storage: # code that can lose data must be readable and testable without HTTP
          files: ["${base-path}/proxy/{objects,internal/index}/**", "!$test"]
          deny: [{pkg: net/http}, {pkg: coffer/proxy/internal/s3}]
        mobile: # the gomobile adapter has no logic of its own
          files: ["${base-path}/appbackup/mobile/**", "!$test"]
          deny: [{pkg: coffer/backup}, {pkg: coffer/keyring}, {pkg: coffer/seal}, {pkg: coffer/upstream}, {pkg: coffer/vault}]
        test-only:
          files: ["!$test"]
          deny:
            - pkg: coffer/app/apptest
            - pkg: coffer/backup/backuptest
            - pkg: coffer/daemon/daemontest
            - pkg: coffer/vault/vaulttest
            - pkg: github.com/chromedp
            - pkg: github.com/invopop/jsonschema
            - pkg: github.com/rogpeppe/go-internal
            - pkg: pgregory.net/rapid
            - pkg: testing

        # Each large dependency is confined to the packages that wrap it.
        minio:
          files: ["!$test", "!${base-path}/{upstream/s3,proxy/internal/s3,machine,machine/internal/bucket}/*.go"]
          deny: [{pkg: github.com/minio/minio-go}]
        sftp:
          files: ["!$test", "!${base-path}/upstream/internal/sftp/*.go"]
          deny: [{pkg: github.com/pkg/sftp}]
        dbus:
          files: ["!$test", "!${base-path}/internal/{notify,power,udisks}/*.go"]
          deny: [{pkg: github.com/godbus}]
        mail:
          files: ["!$test", "!${base-path}/internal/notify/*.go"]
          deny: [{pkg: github.com/wneessen/go-mail}]
        fsnotify:
          files: ["!$test", "!${base-path}/daemon/*.go"]
          deny: [{pkg: github.com/fsnotify}]
        raft:
          files: ["!$test", "!${base-path}/raftstore/*.go"]
          deny: [{pkg: github.com/hashicorp/}]
        pebble:
          files: ["!$test", "!${base-path}/proxy/internal/index/*.go"]
          deny: [{pkg: github.com/cockroachdb/pebble}]
        pkcs11: # no base path, because cgo's output in the build cache may name the file in another checkout
          files: ["!$test", "!**/hsm/*.go"]
          deny: [{pkg: github.com/miekg/pkcs11}]
        toml:
          files: ["!$test", "!${base-path}/internal/config/*.go"]
          deny: [{pkg: github.com/pelletier/go-toml}]
        cobra:
          files: ["!$test", "!${base-path}/{app/cli,cmd}/**"]
          deny: [{pkg: github.com/spf13/cobra}]
        compress:
          files: ["!$test", "!${base-path}/{backup,internal/restic}/**"]
          deny: [{pkg: github.com/klauspost/compress}]
        reedsolomon:
          files: ["!$test", "!${base-path}/upstream/parity/*.go"]
          deny: [{pkg: github.com/klauspost/reedsolomon}]
        blake3:
          files: ["!$test", "!${base-path}/backup/**"]
          deny: [{pkg: github.com/zeebo/blake3}]
        circl:
          files: ["!$test", "!${base-path}/vault/ppss/*.go"]
          deny: [{pkg: github.com/cloudflare/circl}]
        nistec:
          files: ["!$test", "!${base-path}/{vault/ppss,hsm,hsm/internal/tpm}/*.go"]
          deny: [{pkg: filippo.io/nistec}]
        tpm:
          files: ["!$test", "!${base-path}/hsm/internal/tpm/*.go"]
          deny: [{pkg: github.com/google/go-tpm}]
        fuse:
          files: ["!$test", "!${base-path}/app/cli/*.go"]
          deny: [{pkg: github.com/hanwen/go-fuse}]
        zxcvbn:
          files: ["!$test", "!${base-path}/internal/strength/**"]
          deny: [{pkg: github.com/trustelem/zxcvbn}]
        humanize:
          files: ["!$test", "!${base-path}/internal/{human,config}/*.go"]
          deny: [{pkg: github.com/dustin/go-humanize}]
        pdf:
          files: ["!$test", "!${base-path}/machine/sheet/*.go"]
          deny: [{pkg: codeberg.org/go-pdf/fpdf}]
        qr:
          files: ["!$test", "!${base-path}/{machine/sheet,app/web}/*.go"]
          deny: [{pkg: rsc.io/qr}]
        imagemeta:
          files: ["!$test", "!${base-path}/app/web/*.go"]
          deny: [{pkg: github.com/bep/imagemeta}]
        systemd:
          files: ["!$test", "!${base-path}/internal/telemetry/*.go"]
          deny: [{pkg: github.com/coreos/go-systemd}]
        prometheus:
          files: ["!$test", "!${base-path}/{internal/telemetry,machine,proxy,daemon,vault/node,daemon/service,daemon/service/endpoint,cmd/*}/*.go"]
          deny: [{pkg: github.com/prometheus/}]
        telemetry:
          files: ["!$test", "!${base-path}/{machine,daemon,daemon/service,daemon/service/endpoint,cmd/*}/*.go"]
          deny: [{pkg: coffer/internal/telemetry}]
