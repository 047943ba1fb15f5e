/** The JVM throws a NullPointerException from its handler for SIGSEGV. */
public class Masked {
  static int[] missing;

  static native void work();

  public static void main(String[] arguments) {
    System.load(arguments[0]);
    work();
    try {
      System.out.println(missing.length);
    } catch (NullPointerException expected) {
      System.out.println("caught");
    }
  }
}
