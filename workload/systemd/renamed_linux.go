package systemd

// This file keeps the names that earlier releases exported.

// Deprecated: Use ThrottledSetting.
type Held = ThrottledSetting

// Deprecated: Use BindStagingDir.
const PinsDir = BindStagingDir

// Deprecated: Use UnitThrottleState.
type UnitHold = UnitThrottleState
