// The launcher in ../jvm starts the class with this name.
@file:JvmName("ChatApp")

import coffer.BackupException
import coffer.CofferBackup
import java.io.File
import java.util.concurrent.CountDownLatch
import javax.crypto.Mac
import javax.crypto.spec.SecretKeySpec
import kotlin.random.Random
import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import mobile.AppData
import mobile.Drive
import mobile.Listing
import mobile.TokenSource

class Diary(var text: String) : AppData {
    override fun exportTo(dir: String) = File(dir, "diary").writeText(text)

    override fun importFrom(dir: String) {
        text = File(dir, "diary").readText()
    }
}

inline fun <reified E : BackupException> expect(call: () -> Unit): E {
    val thrown = runCatching(call).exceptionOrNull()
    return thrown as? E ?: error("got $thrown, want ${E::class.java}")
}

/** Cancels a call whose drive never answers. The next call must not find the backup busy. */
suspend fun cancelStuckCall(dir: File, drive: Drive) = coroutineScope {
    val waiting = CompletableDeferred<Unit>()
    val stuck = object : Drive by drive {
        override fun list(listing: Listing) {
            waiting.complete(Unit)
            CountDownLatch(1).await()
        }
    }
    val backup = CofferBackup(dir, Random.nextBytes(32), stuck, Diary(""))
    val call = launch { backup.find() }
    waiting.await()
    expect<BackupException.Busy> { backup.keyToShow() }
    call.cancelAndJoin()
    backup.keyToShow()
}

/** Calls each Kotlin function of the app guide. The arguments are a directory and the URL of the example's backend. */
fun main(args: Array<String>) = runBlocking {
    val dir = File(args[0])
    val vaults = File(dir, "vaults").readText()
    val drive = Cloud.create(File(dir, "cloud").toPath())
    val account = Server(args[1], File(dir, "manifests").toPath())
    fun phone(name: String, diary: Diary) =
        CofferBackup(File(dir, "$name/coffer"), Random.nextBytes(32), drive, diary, File(dir, "$name/media"), account, vaults)
    val password = "lemon harbour quiet nine"

    val old = phone("old", Diary("Dear diary"))
    File(dir, "old/media").mkdirs()
    File(dir, "old/media/photo").writeText("beach")
    turnOn(old) { key -> key }
    val key = old.showKey()
    old.turnOff()
    old.unlockWithKey(key)
    old.resume()
    check(backUp(old) { error(it) })
    old.setPassword(password)
    check(remind(old, password) == "That is correct.")
    check(remind(old, "something else").startsWith("That is not"))

    // An authenticator computes an HMAC, too.
    val credential = SecretKeySpec(Random.nextBytes(32), "HmacSHA256")
    val prf: Prf = { ids, input ->
        check(ids == listOf("credential"))
        Mac.getInstance("HmacSHA256").apply { init(credential) }.doFinal(input)
    }
    addPasskey(old, "credential", prf) { error("the backup has a password, too") }
    unlockWithPasskey(phone("tablet", Diary("")), prf)

    val restored = Diary("")
    val photo = File(dir, "new/media/photo")
    val next = phone("new", restored)
    check(expect<BackupException.WrongPassword> { next.unlockWithPassword("something else") }.triesLeft == 9)
    next.unlockWithPassword(password)
    val complete = CompletableDeferred<Unit>()
    val bar = launch { showProgress(next) { percent -> if (percent == 100L) complete.complete(Unit) } }
    restore(next) { check(restored.text == "Dear diary" && !photo.exists()) }
    check(photo.readText() == "beach")
    complete.await()
    bar.cancel()

    var told = ""
    backUp(old) { told = it }
    check(told.startsWith("Another phone"))
    cancelStuckCall(File(dir, "stuck"), drive)

    val signedOut = TokenSource { throw Exception("denied: signed out") }
    val google = openBackup(File(dir, "google"), Random.nextBytes(32), signedOut, Diary(""), "anna")
    expect<BackupException.Denied> { google.find() }
    println("The Kotlin examples work.")
}
