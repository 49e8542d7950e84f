"""The stages. Each one starts new machines, and can run without the others."""

from tests.machines.stages import image, kubernetes, rollouts, systemd

STAGES = {"image": image, "systemd": systemd, "kubernetes": kubernetes, "rollouts": rollouts}
