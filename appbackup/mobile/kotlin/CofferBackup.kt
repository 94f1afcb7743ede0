// A Kotlin layer over the bindings that gomobile generates. It needs only kotlinx-coroutines-core.
package coffer

import java.io.File
import java.time.Instant
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.async
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.delay
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.distinctUntilChanged
import kotlinx.coroutines.flow.flow
import mobile.Account
import mobile.AppData
import mobile.Drive
import mobile.Info
import mobile.Mobile
import mobile.Options
import mobile.Status
import mobile.Task

/**
 * One user's backup. The arguments are those of [Mobile.open], and the functions those of [mobile.Backup].
 *
 * All functions may be called on the main thread, and throw [BackupException]. Canceling a coroutine cancels its call.
 * The coroutine completes only after the call has stopped, so the next one can start right after `cancelAndJoin`.
 */
class CofferBackup(
    stateDir: File,
    deviceKey: ByteArray,
    drive: Drive,
    data: AppData,
    files: File? = null,
    account: Account? = null,
    vaults: String = "",
    options: Options? = null,
) {
    private val backup = typed {
        Mobile.open(stateDir.path, deviceKey, drive, data, files?.path.orEmpty(), account, vaults, options)
    }

    /** The progress of the current or last [run], [restore] or [restoreFiles]. The flow never completes. */
    val progress: Flow<Progress> = flow {
        while (true) {
            val status = status()
            emit(Progress(status.done, status.total))
            delay(POLL_MILLIS)
        }
    }.distinctUntilChanged()

    suspend fun status(): Status = call { backup.status() }
    suspend fun find(): Info = call { backup.find(it) }

    suspend fun keyToShow(): String = call { backup.keyToShow(it) }
    suspend fun turnOnWithKey(typed: String) = call { backup.turnOnWithKey(it, typed) }
    suspend fun unlockWithKey(typed: String) = call { backup.unlockWithKey(it, typed) }
    suspend fun showKey(): String = call { backup.showKey(it) }
    suspend fun confirmKey(typed: String) = call { backup.confirmKey(it, typed) }

    suspend fun turnOnWithPassword(password: String) = call { backup.turnOnWithPassword(it, password) }
    suspend fun unlockWithPassword(password: String) = call { backup.unlockWithPassword(it, password) }
    suspend fun setPassword(password: String) = call { backup.setPassword(it, password) }
    suspend fun checkPassword(password: String): Boolean = call { backup.checkPassword(it, password) }
    suspend fun removePassword() = call { backup.removePassword(it) }

    suspend fun turnOnWithPasskey(id: String, secret: ByteArray) = call { backup.turnOnWithPasskey(it, id, secret) }
    suspend fun unlockWithPasskey(secret: ByteArray) = call { backup.unlockWithPasskey(it, secret) }
    suspend fun addPasskey(id: String, secret: ByteArray) = call { backup.addPasskey(it, id, secret) }
    suspend fun removePasskey(id: String) = call { backup.removePasskey(it, id) }

    suspend fun run() = call { backup.run(it) }
    suspend fun restore(before: Instant? = null, acceptDamage: Boolean = false, postponeFiles: Boolean = false) =
        call { backup.restore(it, before?.toEpochMilli() ?: 0, acceptDamage, postponeFiles) }
    suspend fun restoreFiles(acceptDamage: Boolean = false) = call { backup.restoreFiles(it, acceptDamage) }

    suspend fun move() = call { backup.move(it) }
    suspend fun turnOff() = call { backup.turnOff(it) }

    /** Never call this if the app has discarded its data, as at a logout: backups of the empty app would replace the earlier ones. */
    suspend fun resume() = call { backup.resume(it) }
    suspend fun delete(id: String) = call { backup.delete(it, id) }
}

/** Both numbers are bytes. */
data class Progress(val done: Long, val total: Long)

private const val POLL_MILLIS = 250L

/** There is a subclass for each error code except "canceled", for which a call throws a CancellationException. */
sealed class BackupException(cause: Throwable) : Exception(cause.message, cause) {
    class Input(cause: Throwable) : BackupException(cause)
    class State(cause: Throwable) : BackupException(cause)
    class Busy(cause: Throwable) : BackupException(cause)
    class Offline(cause: Throwable) : BackupException(cause)
    class Full(cause: Throwable) : BackupException(cause)
    class Denied(cause: Throwable) : BackupException(cause)
    class Exists(cause: Throwable) : BackupException(cause)
    class NoBackup(cause: Throwable) : BackupException(cause)
    class NotOwner(cause: Throwable) : BackupException(cause)
    class Damaged(cause: Throwable) : BackupException(cause)
    class WeakPassword(cause: Throwable) : BackupException(cause)
    class WrongPassword(val triesLeft: Int, cause: Throwable) : BackupException(cause)
    class NoTries(cause: Throwable) : BackupException(cause)
    class WrongKey(cause: Throwable) : BackupException(cause)
    class Outdated(cause: Throwable) : BackupException(cause)
    class Failed(cause: Throwable) : BackupException(cause)
}

private suspend fun <T> call(method: (Task) -> T): T = coroutineScope {
    val task = Task()

    // If the child threw the error of a canceled call, that would turn the cancellation into a failure.
    val result = async(Dispatchers.IO) { runCatching { typed { method(task) } } }
    try {
        result.await().getOrThrow()
    } finally {
        task.cancel()
    }
}

/** Converts the exceptions of the bindings, which preserve only an error's message. */
private fun <T> typed(method: () -> T): T = try {
    method()
} catch (e: Exception) {
    val message = e.message.orEmpty()
    throw when (message.substringBefore(':')) {
        "input" -> BackupException.Input(e)
        "state" -> BackupException.State(e)
        "busy" -> BackupException.Busy(e)
        "offline" -> BackupException.Offline(e)
        "full" -> BackupException.Full(e)
        "denied" -> BackupException.Denied(e)
        "exists" -> BackupException.Exists(e)
        "no-backup" -> BackupException.NoBackup(e)
        "not-owner" -> BackupException.NotOwner(e)
        "damaged" -> BackupException.Damaged(e)
        "weak-password" -> BackupException.WeakPassword(e)
        "wrong-password" -> BackupException.WrongPassword(message.filter(Char::isDigit).toInt(), e)
        "no-tries" -> BackupException.NoTries(e)
        "wrong-key" -> BackupException.WrongKey(e)
        "outdated" -> BackupException.Outdated(e)
        else -> BackupException.Failed(e)
    }
}
