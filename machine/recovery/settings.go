package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/seal"
)

// importSettings starts a plan from the settings in a snapshot, which it adapts to this machine. Unless the plan is for a
// read-only session, it saves the secrets that came with them.
func (p *planner) importSettings(ctx context.Context, raw []byte) (*Plan, error) {
	var saved machine.SavedSettings
	if len(raw) > 0 {
		if err := json.Unmarshal(raw, &saved); err != nil {
			return nil, err
		}
	}
	parsed, err := config.ImportSaved(saved.Settings)
	if err != nil {
		return nil, err
	}

	cfg := parsed.Settings
	plan := &Plan{UnknownSettings: parsed.Skipped, SavedTargets: cfg.Targets, readOnly: p.readOnly, settings: cfg, text: parsed.Text}
	if !p.readOnly {
		if err := p.saveSecrets(saved); err != nil {
			return nil, err
		}
	}

	usesEndpoint := cfg.S3.Listen != "" || len(cfg.S3.Keys) > 0
	if usesEndpoint && cfg.S3.Target == "" && len(cfg.Targets) > 0 {
		// The S3 gateway defaults to the first target. Make that explicit, because importTargets may reorder them.
		cfg.S3.Target = cfg.Targets[0].Name
	}
	if cfg.Targets, err = p.importTargets(ctx, plan, saved); err != nil {
		return nil, err
	}
	cfg.Folders = p.importFolders(plan, cfg.Folders)
	cfg.S3.Keys, plan.LostEndpointKeys = p.importEndpointKeys(cfg.S3.Keys)
	return plan, nil
}

// importFolders returns the backup sources that this version of coffer supports. It adds a gap to plan for each of the
// others. After a theft, it turns their commands off.
func (p *planner) importFolders(plan *Plan, all []config.Folder) (known []config.Folder) {
	for i, f := range all {
		if f.Path == "" && f.Bucket == "" {
			plan.addUnknownKind(fmt.Sprintf("folder %d in your settings", i+1))
			continue
		}
		f.Unapproved = f.HasCommands() && (f.Unapproved || !p.StolenAt.IsZero())
		known = append(known, f)
	}
	return known
}

// importEndpointKeys filters out the S3 access keys whose secret is lost, and returns their names. A secret
// counts as lost if its file is missing from [machine.SecretsFolder]. Files stored elsewhere are not checked, because
// the restore may still bring them back.
func (p *planner) importEndpointKeys(keys []config.S3Key) (usable []config.S3Key, lost []string) {
	for _, k := range keys {
		ours := filepath.Dir(k.SecretFile) == machine.SecretsFolder
		if ours && !disk.Exists(filepath.Join(filepath.Dir(p.file), k.SecretFile)) {
			lost = append(lost, k.AccessKey)
		} else {
			usable = append(usable, k)
		}
	}
	return usable, lost
}

// saveSecrets writes the secrets from a backed-up configuration to the secrets folder next to the settings file.
func (p *planner) saveSecrets(saved machine.SavedSettings) (err error) {
	for name, secret := range saved.Secrets {
		path := filepath.Join(machine.SecretsFolder, filepath.Base(name))
		// Keep a secret that the user has typed or that the vault has returned, because it is newer than the backup.
		// Only a secret from another backup is replaced.
		if p.secrets[path] || !disk.Exists(filepath.Join(filepath.Dir(p.file), path)) {
			p.secrets[path] = true
			err = errors.Join(err, machine.SaveSecret(p.file, path, secret))
		}
	}
	return err
}

// importTargets builds this machine's target list. It merges the targets from the backed-up configuration with those
// found during recovery. A found target keeps its current address, because a disk's path may differ on this machine.
//
// The list starts with the first target found, followed by the configured targets and then the rest. Unconfigured
// targets are also recorded in plan.UnusedTargets. A target that cannot be used at all becomes a gap.
func (p *planner) importTargets(ctx context.Context, plan *Plan, saved machine.SavedSettings) ([]config.Target, error) {
	var targets []config.Target
	taken := make(map[seal.ID]bool)

	// add lists t as the settings of the searched target c.
	add := func(c *candidateTarget, t config.Target) {
		taken[c.id] = true
		if c == p.targets[0] {
			targets = slices.Insert(targets, 0, t)
		} else {
			targets = append(targets, t)
		}
	}

	for _, t := range plan.SavedTargets {
		hasNoAddress := t.Path == "" && t.URL == ""
		if _, err := t.Location(); err != nil || hasNoAddress {
			plan.addUnknownKind(fmt.Sprintf("the target %q", t.Name))
			continue
		}

		i := slices.IndexFunc(p.targets, func(c *candidateTarget) bool {
			return !taken[c.id] && c.matches(t, saved.Targets[t.Name])
		})
		if i >= 0 {
			add(p.targets[i], p.targets[i].settingsFor(t))
			// The target was found at another address, so it may be a copy. listFormerAddresses tries the old address, too.
			if !p.knowsAddress(t) && !p.mayRunForgedCommand(t) && p.hasAccessKeys(t) {
				p.formerAddresses = append(p.formerAddresses, &candidateTarget{Target: t})
			}
			continue
		}

		if p.mayRunForgedCommand(t) {
			plan.Gaps = append(plan.Gaps, report.Gap{
				Kind: report.Unconfirmed,
				Text: fmt.Sprintf("The target %q was not added, because its rclone options could run a command.", t.Name),
				Hint: plan.OpenHint(t),
			})
			continue
		}

		if t.CAFile != "" && !p.hasFile(t.CAFile) {
			if err := p.prompter.SupplyCA(&t); err != nil {
				return nil, err
			}
		}
		if !p.hasAccessKeys(t) {
			supplied, err := p.prompter.SupplyAccessKey(ctx, &t)
			if err != nil {
				return nil, err
			}

			// A recovery keeps the target, so that the status asks for its key until the user has found it.
			if !supplied && p.readOnly {
				plan.Gaps = append(plan.Gaps, plan.NoAccessKeyGap(t))
				continue
			}
		}
		targets = append(targets, t)
	}

	for _, c := range p.targets {
		if taken[c.id] {
			continue
		}

		// This target is not in the configuration, so give it an unused name.
		t := c.Target
		for n := 2; slices.ContainsFunc(targets, func(other config.Target) bool { return other.Name == t.Name }); n++ {
			t.Name = fmt.Sprintf("%s %d", c.Name, n)
		}
		add(c, t)
		plan.UnusedTargets = append(plan.UnusedTargets, t)
	}
	return targets, nil
}

// mayRunForgedCommand reports whether opening t, a target in the backed-up settings, could run an attacker's command.
func (p *planner) mayRunForgedCommand(t config.Target) bool {
	at, _ := t.Location()
	return at.HasOptions() && !p.StolenAt.IsZero()
}

// hasAccessKeys reports whether the credentials for t are available, or t needs none. A read-only session has no key files.
func (p *planner) hasAccessKeys(t config.Target) bool {
	return t.AccessKeyFile == "" || (!p.readOnly && p.hasFile(t.AccessKeyFile))
}

// hasFile reports whether a file that the settings name exists on this machine.
func (s *Search) hasFile(name string) bool {
	path, err := config.Expand(filepath.Dir(s.file), name)
	return err == nil && disk.Exists(path)
}

// foldersFromBackups reconstructs the list of sources from listing's snapshots, for when the backed-up configuration has
// none.
func foldersFromBackups(listing *catalog.Listing) (all []config.Folder) {
	for _, s := range slices.Backward(listing.Snapshots) {
		known := slices.ContainsFunc(all, func(f config.Folder) bool { return f.Path == s.Source })
		isPath := strings.HasPrefix(s.Source, "~") || filepath.IsAbs(s.Source)
		if known || !isPath {
			continue
		}

		folder, err := setup.NewFolder(filepath.Join(catalog.LocalDir(s), s.File()))
		if err != nil {
			folder = config.Folder{Path: s.Source} // the folder does not exist before the restore
		}
		all = append(all, folder)
	}
	return all
}
