"""All steps of generated histories, each with the features that it cannot meet."""

from typing import NamedTuple

from tests.operators import copy_steps, mistake_steps, owner_steps, recovery_steps, target_steps, time_steps
from tests.operators.features import ALTERNATIVES, Feature, Features
from tests.operators.playing import Step
from tests.operators.steps import History


class Conditions(NamedTuple):
    """Where a step can happen."""

    needs: Feature | None = None
    """What the step acts on."""
    obstacles: dict[Feature, str] = {}  # noqa: RUF012 - never changed
    """Other features with which the step cannot happen, each with the reason."""

    def list_excluded(self) -> dict[Feature, str]:
        """Return all features that the step cannot meet, each with the reason."""
        alternatives = [feature for group in ALTERNATIVES if self.needs in group for feature in group]
        others = {feature: f"it acts on {self.needs}" for feature in alternatives if feature is not self.needs}
        return others | self.obstacles

    def are_met_by(self, features: Features) -> bool:
        return (self.needs is None or self.needs in features) and features.isdisjoint(self.obstacles)


_STOPS = {Feature.MEMORY: "it stops the host, which ends root secrets in memory: lose_host is what follows"}
_SHARES_DATABASE = {Feature.POSTGRESQL: "a copy of the data directory would use the original's database"}
_AUTOMATIC = Feature.AUTOMATIC_BACKUPS

STEPS: dict[Step, Conditions] = {
    History.work: Conditions(),
    History.back_up: Conditions(),
    History.rotate: Conditions(),
    History.rotate_and_drop: Conditions(),
    History.change_members: Conditions(),
    History.replace_modules: Conditions(),
    History.add_region: Conditions(obstacles=_STOPS),
    History.change_target: Conditions(),
    History.set_up_again: Conditions(_AUTOMATIC),
    History.add_recovery_key: Conditions(_AUTOMATIC),
    History.replace_recovery_key: Conditions(_AUTOMATIC),
    History.restore_with_outdated_key: Conditions(_AUTOMATIC, _STOPS),
    History.lose_host: Conditions(),
    History.fork: Conditions(_AUTOMATIC, _STOPS),
    History.clone: Conditions(obstacles=_STOPS | _SHARES_DATABASE),
    History.revert_host: Conditions(obstacles=_STOPS),
    History.fail_over: Conditions(obstacles=_STOPS),
    History.roll_back_key: Conditions(obstacles=_STOPS),
    History.accept_rolled_back_key: Conditions(obstacles=_STOPS),
    History.crash: Conditions(obstacles=_STOPS),
    History.leave_changes_uncommitted: Conditions(obstacles=_STOPS),
    History.step_clock: Conditions(obstacles=_STOPS),
    History.idle_for_a_week: Conditions(obstacles=_STOPS),
    History.damage_target: Conditions(_AUTOMATIC, _STOPS),
    History.empty_target: Conditions(_AUTOMATIC),
    History.replace_target_disk: Conditions(_AUTOMATIC, _STOPS),
    owner_steps.shred_key: Conditions(),
    owner_steps.end_key_material: Conditions(),
    owner_steps.suspend_again: Conditions(Feature.SUSPENSION),
    owner_steps.move_primary_key: Conditions(Feature.SECOND_REGION),
    owner_steps.reconnect_key_store: Conditions(Feature.KEY_STORE),
    owner_steps.rewrap_objects: Conditions(Feature.OBJECTS),
    owner_steps.replace_identity_keys: Conditions(),
    time_steps.run_for_days: Conditions(),
    time_steps.stay_off_for_weeks: Conditions(obstacles=_STOPS),
    time_steps.restore_older_backup: Conditions(),
    time_steps.restore_older_backup_weeks_later: Conditions(),
    time_steps.confirm_clock_before_start: Conditions(),
    time_steps.accept_loss: Conditions(obstacles=_STOPS),
    time_steps.revert_host_without_mount: Conditions(obstacles=_STOPS),
    recovery_steps.replace_recovery_member: Conditions(Feature.RECOVERY_MEMBER),
    recovery_steps.renew_recovery_member: Conditions(Feature.RECOVERY_MEMBER),
    recovery_steps.drill: Conditions(),
    recovery_steps.rehearse: Conditions(),
    recovery_steps.restore_twice: Conditions(),
    recovery_steps.adopt_database: Conditions(Feature.POSTGRESQL),
    recovery_steps.lose_module: Conditions(),
    recovery_steps.move_data_directory: Conditions(obstacles=_STOPS),
    target_steps.lose_answers: Conditions(_AUTOMATIC),
    target_steps.archive_files: Conditions(_AUTOMATIC, _STOPS),
    target_steps.return_after_replacement: Conditions(_AUTOMATIC, _STOPS),
    target_steps.interrupt_key_replacement: Conditions(_AUTOMATIC),
    target_steps.lose_recovery_key: Conditions(_AUTOMATIC, _STOPS),
    target_steps.move_store: Conditions(_AUTOMATIC),
    copy_steps.take_extra_copies: Conditions(),
    copy_steps.delete_old_copies: Conditions(_AUTOMATIC),
    copy_steps.copy_reverted_host: Conditions(_AUTOMATIC, _STOPS),
    mistake_steps.start_without_module_files: Conditions(obstacles=_STOPS),
    mistake_steps.lose_mount: Conditions(),
    mistake_steps.switch_off_hsm: Conditions(Feature.HSM),
    mistake_steps.drill_with_key_of_other_installation: Conditions(),
    mistake_steps.back_up_into_own_bucket: Conditions(Feature.OBJECTS),
}
