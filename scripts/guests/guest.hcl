# The systemd guest's additions to the packaged configuration.
enable_script_checks = true

acl {
  enabled        = true
  default_policy = "deny"
  tokens {
    initial_management = "6f1c2b0e-8a53-4d77-9c41-2e5b7d903a18"
    agent              = "6f1c2b0e-8a53-4d77-9c41-2e5b7d903a18"
  }
}

check {
  name     = "slow"
  args     = ["/guests/slow-check"]
  interval = "1s"
  timeout  = "1h"
  status   = "passing"
  token    = "6f1c2b0e-8a53-4d77-9c41-2e5b7d903a18"
}
