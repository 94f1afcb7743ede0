package main

import (
	"context"
	"os"
	"path/filepath"

	"coffer/bench"
)

// tool is coffer or restic.
type tool struct {
	name     string
	env      []string
	restored string              // the restored source
	commands map[string][]string // arguments of the program for each command
}

// newTools returns both tools without the caches of the previous repetition. Their commands are:
//
//	prepare  creates an empty repository
//	backup   backs up the source
//	restore  restores the latest backup to r.target
//	forget   deletes all backups except the latest
//	prune    frees all space that can be freed
func newTools(r *runner, workload string) ([]*tool, error) {
	source, home := filepath.Join(r.dir, workload), filepath.Join(r.dir, "home")
	if err := os.RemoveAll(home); err != nil {
		return nil, err
	}
	tools := []*tool{
		{name: "coffer", restored: filepath.Join(r.target, workload), commands: map[string][]string{
			"prepare": {"setup", "--yes", "--folder", source, "--target", "http://" + r.minio.Address + "/coffer", "--paper-key", filepath.Join(home, "key")},
			"backup":  {"backup"},
			"restore": {"restore", source, "--to", r.target},
			"forget":  {"forget"}, // see prepare
			"prune":   {"forget", "--now"},
		}},
		{name: "restic", restored: filepath.Join(r.target, source), commands: map[string][]string{
			"prepare": {"init", "-q"},
			"backup":  {"backup", "-q", source},
			"restore": {"restore", "-q", "latest", "--target", r.target},
			"forget":  {"forget", "-q", "--keep-last", "1"},
			"prune":   {"prune", "-q"},
		}},
	}
	for _, t := range tools {
		own := filepath.Join(home, t.name)
		if err := os.MkdirAll(own, 0o700); err != nil {
			return nil, err
		}
		t.env = bench.Env(own, "AWS_ACCESS_KEY_ID="+r.minio.AccessKey, "AWS_SECRET_ACCESS_KEY="+r.minio.SecretKey,
			"RESTIC_REPOSITORY=s3:http://"+r.minio.Address+"/restic", "RESTIC_PASSWORD=bench")
	}
	return tools, nil
}

// run runs a command of a tool.
func (r *runner) run(ctx context.Context, t *tool, command string) (bench.Cost, error) {
	cost, _, err := bench.Run(ctx, t.env, r.programs[t.name], t.commands[command]...)
	return cost, err
}

// prepare creates an empty bucket and repository. "coffer forget" keeps what the settings say: here, one backup.
func (r *runner) prepare(ctx context.Context, t *tool) error {
	err := r.minio.MakeBucket(ctx, t.name)
	if err == nil {
		_, err = r.run(ctx, t, "prepare")
	}
	if err != nil || t.name != "coffer" {
		return err
	}
	settings := filepath.Join(r.dir, "home", t.name, "coffer.toml")
	text, err := os.ReadFile(settings)
	if err != nil {
		return err
	}
	return os.WriteFile(settings, append(text, "\n[keep]\ndaily = 1\n"...), 0o600)
}
