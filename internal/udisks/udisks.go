// Package udisks mounts and ejects disks through udisks2. It is separate from package disk because it depends on
// D-Bus.
package udisks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/godbus/dbus/v5"

	"coffer/internal/disk"
)

const udisksName = "org.freedesktop.UDisks2"

// ErrBusy means that a program still uses the disk.
var ErrBusy = errors.New("the disk is in use")

// Eject unmounts the disk with the UUID and, if possible, switches it off. It returns [ErrBusy] if a program uses the
// disk or another of its partitions is mounted, and can then be called again.
func Eject(ctx context.Context, uuid string) error {
	return withBlock(ctx, uuid, func(u *client, block dbus.ObjectPath, about properties) error {
		switch err := u.call(block, "Filesystem.Unmount"); {
		case isError(err, "DeviceBusy"):
			return fmt.Errorf("%w: %w", ErrBusy, err)
		case err != nil && !isError(err, "NotMounted"):
			return fmt.Errorf("unmounting the disk: %w", err)
		}

		// A disk that cannot be switched off is still safe to unplug, unless it has another file system in use.
		// PowerOff does not tell, because it also refuses if another slot of a card reader is in use. A loop device
		// supports neither call.
		drive, _ := about["Drive"].Value().(dbus.ObjectPath)
		if u.call(drive, "Drive.PowerOff") == nil {
			return nil
		}
		if err := u.call(drive, "Drive.Eject"); isError(err, "DeviceBusy") {
			return fmt.Errorf("%w: %w", ErrBusy, err)
		}
		return nil
	})
}

// isError reports whether err is the udisks error with the given name.
func isError(err error, name string) bool {
	answer, ok := errors.AsType[dbus.Error](err)
	return ok && answer.Name == udisksName+".Error."+name
}

// Mount mounts the disk with this UUID, at the same place as the desktop does.
func Mount(ctx context.Context, uuid string) error {
	return withBlock(ctx, uuid, func(u *client, block dbus.ObjectPath, _ properties) error {
		if err := u.call(block, "Filesystem.Mount"); err != nil {
			return fmt.Errorf("mounting the disk: %w", err)
		}
		return nil
	})
}

// Unmounted returns the disks that are plugged in and can be mounted with [Mount].
func Unmounted(ctx context.Context) ([]disk.Disk, error) {
	u, err := connect(ctx)
	if err != nil {
		return nil, err
	}
	defer u.conn.Close()

	all, err := u.objects()
	if err != nil {
		return nil, err
	}

	var found []disk.Disk
	for _, interfaces := range all {
		about := interfaces[udisksName+".Block"]
		fs, mountable := interfaces[udisksName+".Filesystem"]
		points, _ := fs["MountPoints"].Value().([][]byte)

		// The hints mark internal disks, and disks that a desktop should hide.
		hidden := boolProperty(about, "HintIgnore") || boolProperty(about, "HintSystem")
		unsuitable := hidden || boolProperty(about, "ReadOnly")
		uuid := stringProperty(about, "IdUUID")
		if !mountable || len(points) > 0 || unsuitable || uuid == "" {
			continue
		}

		size, _ := about["Size"].Value().(uint64)
		drive, _ := about["Drive"].Value().(dbus.ObjectPath)
		model := stringProperty(all[drive][udisksName+".Drive"], "Model")
		label := cmp.Or(stringProperty(about, "IdLabel"), model, "Disk")
		found = append(found, disk.Disk{UUID: uuid, Label: label, Free: int64(size), Size: int64(size), External: true})
	}
	return found, nil
}

type properties = map[string]dbus.Variant

func boolProperty(p properties, name string) bool {
	yes, _ := p[name].Value().(bool)
	return yes
}

func stringProperty(p properties, name string) string {
	s, _ := p[name].Value().(string)
	return s
}

type client struct {
	ctx  context.Context
	conn *dbus.Conn
}

func connect(ctx context.Context) (*client, error) {
	address := os.Getenv("DBUS_SYSTEM_BUS_ADDRESS")
	if address == "" {
		address = "unix:path=/run/dbus/system_bus_socket"
	}

	conn, err := dbus.Connect(address, dbus.WithContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("querying udisks: %w", err)
	}
	return &client{ctx, conn}, nil
}

// objects returns the properties of every udisks object, keyed by object path and interface name.
func (c *client) objects() (all map[dbus.ObjectPath]map[string]properties, err error) {
	manager := c.conn.Object(udisksName, "/org/freedesktop/UDisks2")
	err = manager.CallWithContext(c.ctx, "org.freedesktop.DBus.ObjectManager.GetManagedObjects", 0).Store(&all)
	if err != nil {
		return nil, fmt.Errorf("querying udisks: %w", err)
	}
	return all, nil
}

// call invokes a method whose only argument is an options map. It disables password prompts, because the service runs
// unattended.
func (c *client) call(path dbus.ObjectPath, method string) error {
	if !path.IsValid() || path == "/" {
		return errors.New("udisks cannot find the device")
	}
	options := properties{"auth.no_user_interaction": dbus.MakeVariant(true)}
	return c.conn.Object(udisksName, path).CallWithContext(c.ctx, udisksName+"."+method, 0, options).Err
}

// withBlock calls fn with the block device that has the UUID.
func withBlock(ctx context.Context, uuid string, fn func(*client, dbus.ObjectPath, properties) error) error {
	u, err := connect(ctx)
	if err != nil {
		return err
	}
	defer u.conn.Close()

	all, err := u.objects()
	if err != nil {
		return err
	}
	for path, interfaces := range all {
		about := interfaces[udisksName+".Block"]
		if id := stringProperty(about, "IdUUID"); id != "" && strings.EqualFold(id, uuid) {
			return fn(u, path, about)
		}
	}
	return disk.ErrNotMounted
}
