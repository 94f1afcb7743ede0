// The launcher in ../jvm starts the class with this name.
@file:JvmName("ChatApp")

import java.io.File
import javax.crypto.Mac
import javax.crypto.spec.SecretKeySpec
import kotlin.random.Random
import mobile.AppData
import mobile.Mobile
import mobile.TokenSource

class Diary(var text: String) : AppData {
    override fun exportTo(dir: String) = File(dir, "diary").writeText(text)

    override fun importFrom(dir: String) {
        text = File(dir, "diary").readText()
    }
}

/** Calls each Kotlin function of the app guide. The arguments are a directory and the URL of the example's backend. */
fun main(args: Array<String>) {
    val dir = File(args[0])
    val vaults = File(dir, "vaults").readText()
    val drive = Cloud.create(File(dir, "cloud").toPath())
    val account = Server(args[1], File(dir, "manifests").toPath())
    fun phone(name: String, diary: Diary) =
        Mobile.open("$dir/$name/coffer", Random.nextBytes(32), drive, diary, "$dir/$name/media", account, vaults, null)
    val password = "lemon harbour quiet nine"

    val old = phone("old", Diary("Dear diary"))
    File(dir, "old/media").mkdirs()
    File(dir, "old/media/photo").writeText("beach")
    turnOn(old) { key -> key }
    old.setPassword(null, password)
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
    next.unlockWithPassword(null, password)
    restore(next) { check(restored.text == "Dear diary" && !photo.exists()) }
    check(photo.readText() == "beach")

    val signedOut = TokenSource { throw Exception("denied: signed out") }
    val google = openBackup("$dir/google", Random.nextBytes(32), signedOut, Diary(""), "anna")
    check(runCatching { google.find(null) }.exceptionOrNull()!!.message!!.startsWith("denied:"))
    println("The Kotlin examples work.")
}
