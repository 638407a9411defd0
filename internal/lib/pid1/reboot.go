package pid1

import (
	"context"
	"fmt"
)

// Reboot asks PID 1 for an orderly reboot, as systemctl reboot does. It returns once the job is queued.
func Reboot(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*CallTimeout)
	defer cancel()
	conn, err := Dial(ctx, Socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.Object(Name, Manager).CallWithContext(ctx, OfManager+"StartUnit", 0, "reboot.target", "replace-irreversibly").Err; err != nil {
		return fmt.Errorf("ask systemd to reboot: %w", err)
	}
	return nil
}
